//! The gRPC service `meridian.mesh.v1.Mesh`, which carries bytes between named services. Every
//! crate owns the format of its own messages.
//!
//! | method | purpose |
//! |---|---|
//! | `Meet` | two nodes introduce themselves; the sender's identity is in the metadata |
//! | `Calls` | numbered requests, and their answers in any order |
//! | `Stream` | two ordered sequences of frames; an error that ends the answers is in the status |
//!
//! Each request has the metadata `meridian-from` and `meridian-to` (the nodes' numbers)
//! and `meridian-protocol` (the sender's version). A `Stream` also has `meridian-service`.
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

/// One message of a stream.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Frame {
    #[prost(bytes = "bytes", tag = "1")]
    pub payload: Bytes,
}

/// A request, with a number that is unique in its stream.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CallRequest {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(string, tag = "2")]
    pub service: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub payload: Bytes,
}

/// The answer to the request with this number, or a piece of it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CallResponse {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub payload: Bytes,
    /// Whether another piece follows.
    #[prost(bool, tag = "3")]
    pub continues: bool,
    #[prost(message, optional, tag = "4")]
    pub failure: Option<Failure>,
}

/// The status of a failed call: its message, and its `meridian-outcome` and `meridian-verdict`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Failure {
    #[prost(string, tag = "1")]
    pub reason: String,
    #[prost(string, optional, tag = "2")]
    pub outcome: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub verdict: Option<String>,
}

include!(concat!(env!("OUT_DIR"), "/meridian.mesh.v1.Mesh.rs"));
