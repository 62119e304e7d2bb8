//! The public methods of [`Node`](super::Node), by subject. They state the guarantees, and delegate
//! to the engine or to another module of the gateway.

mod cluster;
mod reads;
mod tablets;
mod timestamps;
mod transactions;
