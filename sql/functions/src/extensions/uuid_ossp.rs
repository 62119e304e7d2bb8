//! `uuid-ossp`: UUIDs of the versions 1, 3, 4 and 5 (RFC 4122).

use std::sync::Arc;

use md5::Md5;
use meridian_sql_types::{PgType, Value};
use sha1::{Digest, Sha1};
use uuid::{Builder, Uuid};

use super::{Entropy, Extension};
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of, of_session};

pub(super) const EXTENSION: Extension = Extension {
    name: "uuid-ossp",
    version: "1.1",
    comment: "generate universally unique identifiers (UUIDs)",
    functions: &[
        "uuid_generate_v1",
        "uuid_generate_v1mc",
        "uuid_generate_v3",
        "uuid_generate_v4",
        "uuid_generate_v5",
        "uuid_nil",
        "uuid_ns_dns",
        "uuid_ns_oid",
        "uuid_ns_url",
        "uuid_ns_x500",
    ],
    unsupported: &[],
};

fn value(uuid: Uuid) -> Outcome {
    Ok(uuid.as_bytes().to_vec().into())
}

/// The first bytes of the hash of a namespace and a name.
fn hash<D: Digest>(call: &Call<'_>) -> [u8; 16] {
    let Value::Bytes(namespace) = call.value(0) else { return [0; 16] };
    let hash = D::new().chain_update(namespace).chain_update(call.text(1)).finalize();
    hash.first_chunk().copied().unwrap_or_default()
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("uuid_nil() uuid", |_| value(Uuid::nil())),
        of("uuid_ns_dns() uuid", |_| value(Uuid::NAMESPACE_DNS)),
        of("uuid_ns_oid() uuid", |_| value(Uuid::NAMESPACE_OID)),
        of("uuid_ns_url() uuid", |_| value(Uuid::NAMESPACE_URL)),
        of("uuid_ns_x500() uuid", |_| value(Uuid::NAMESPACE_X500)),
        of("uuid_generate_v3(uuid, text) uuid", |call| {
            value(Builder::from_md5_bytes(hash::<Md5>(call)).into_uuid())
        }),
        of("uuid_generate_v5(uuid, text) uuid", |call| {
            value(Builder::from_sha1_bytes(hash::<Sha1>(call)).into_uuid())
        }),
    ]
}

/// Both functions of version 1 use a random multicast address, and so reveal no machine.
fn from_time(entropy: &Entropy, micros: u64) -> Outcome {
    let ticks = uuid::timestamp::UUID_TICKS_BETWEEN_EPOCHS + micros * 10;
    let mut address: [u8; 6] = entropy.bytes()?;
    address[0] |= 3;
    let sequence = u16::from_le_bytes(entropy.bytes()?);
    value(Builder::from_gregorian_timestamp(ticks, sequence, &address).into_uuid())
}

pub(super) fn volatile_functions(
    entropy: &Entropy,
    clock: Arc<dyn Fn() -> u64 + Send + Sync>,
) -> Vec<Functions> {
    let own = entropy.clone();
    let random = of_session("uuid_generate_v4", 0..=0, PgType::Uuid, move |_| {
        value(Builder::from_random_bytes(own.bytes()?).into_uuid())
    });
    let timed = ["uuid_generate_v1", "uuid_generate_v1mc"].map(move |name| {
        let (entropy, clock) = (entropy.clone(), Arc::clone(&clock));
        of_session(name, 0..=0, PgType::Uuid, move |_| from_time(&entropy, clock()))
    });
    timed.into_iter().chain([random]).collect()
}
