//! Generates the gRPC client and server of `net::grpc`. The messages are in `net/grpc/proto.rs`.

use tonic_build::manual::{Builder, Method, MethodBuilder, Service};

fn method(name: &str, route: &str, request: &str, response: &str) -> MethodBuilder {
    Method::builder()
        .name(name)
        .route_name(route)
        .input_type(format!("super::{request}"))
        .output_type(format!("super::{response}"))
        .codec_path("tonic_prost::ProstCodec")
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let streaming = |method: MethodBuilder| method.client_streaming().server_streaming().build();
    let mesh = Service::builder()
        .name("Mesh")
        .package("meridian.mesh.v1")
        .method(method("meet", "Meet", "MeetRequest", "MeetResponse").build())
        .method(streaming(method("calls", "Calls", "CallRequest", "CallResponse")))
        .method(streaming(method("stream", "Stream", "Frame", "Frame")))
        .build();
    Builder::new().compile(&[mesh]);
}
