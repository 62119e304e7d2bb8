//! The gRPC service `meridian.mesh.v1.Mesh`, which carries bytes between named services. Every
//! crate owns the format of its own messages.
//!
//! | method | purpose |
//! |---|---|
//! | `Meet` | two nodes introduce themselves; the sender's identity is in the metadata |
//! | `Call` | one request, one answer |
//! | `Stream` | two ordered sequences of frames; an error that ends the answers is in the status |
//!
//! Each request has the metadata `meridian-from` and `meridian-to` (the nodes' numbers),
//! `meridian-protocol` (the sender's version) and `meridian-service`.
//! Nodes with identities add `meridian-cluster` and `meridian-store` (the
//! sender's cluster and disk) and `meridian-knows` (the disk by which it knows the receiver).

use bytes::Bytes;
use prost::Message;

/// How the cluster began, or would begin, as the sender knows it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MeetRequest {
    #[prost(uint64, repeated, tag = "1")]
    pub voters: Vec<u64>,
    #[prost(bool, tag = "2")]
    pub done: bool,
}

/// The receiver's disk, and how the cluster began as the receiver knows it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MeetResponse {
    #[prost(string, tag = "1")]
    pub store: String,
    #[prost(uint64, repeated, tag = "2")]
    pub voters: Vec<u64>,
    #[prost(bool, tag = "3")]
    pub done: bool,
    /// The receiver's protocol version; missing in version 1.
    #[prost(uint32, optional, tag = "4")]
    pub protocol: Option<u32>,
    /// The receiver's id.
    #[prost(uint64, tag = "5")]
    pub node: u64,
}

/// One request, answer or message of a stream.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Frame {
    #[prost(bytes = "bytes", tag = "1")]
    pub payload: Bytes,
}

pub type CallRequest = Frame;
pub type CallResponse = Frame;

include!(concat!(env!("OUT_DIR"), "/meridian.mesh.v1.Mesh.rs"));
