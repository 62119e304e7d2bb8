//! A cluster's certificate authority, and the certificates of its nodes.

use chrono::{DateTime, Datelike, Days, Utc};
use meridian_replication::net::grpc::{ANY_NODE, node_name};
use meridian_storage::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose,
};

/// Ten years.
const VALIDITY: Days = Days::new(3653);

/// A certificate and its private key, in PEM format.
pub(super) struct Pem {
    pub certificate: String,
    pub key: String,
}

/// The parameters of a certificate that is valid from the day before `now`, to allow for other clocks.
fn parameters(
    common_name: &str,
    names: Vec<String>,
    now: DateTime<Utc>,
) -> Result<CertificateParams, Error> {
    let day = |at: DateTime<Utc>| {
        let [month, day] = [at.month(), at.day()].map(|part| u8::try_from(part).unwrap_or(1));
        rcgen::date_time_ymd(at.year(), month, day)
    };
    let mut own = CertificateParams::new(names)?;
    (own.not_before, own.not_after) = (day(now - Days::new(1)), day(now + VALIDITY));
    own.distinguished_name = DistinguishedName::new();
    own.distinguished_name.push(DnType::CommonName, common_name);
    Ok(own)
}

/// An issued certificate depends only on the authority's name and key, so these need not be stored.
fn authority_parameters(now: DateTime<Utc>) -> Result<CertificateParams, Error> {
    let mut own = parameters("Meridian CA", Vec::new(), now)?;
    own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    own.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(own)
}

pub(super) fn new_authority(now: DateTime<Utc>) -> Result<Pem, Error> {
    let key = KeyPair::generate()?;
    Ok(Pem {
        certificate: authority_parameters(now)?.self_signed(&key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// A certificate with which a node serves clients at `host`, and proves its id to other nodes.
pub(super) fn issue(
    authority_key: &str,
    node: NodeId,
    host: &str,
    now: DateTime<Utc>,
) -> Result<Pem, Error> {
    let mut names = vec![host.to_owned(), node_name(node), ANY_NODE.to_owned()];
    match host {
        "127.0.0.1" | "::1" => names.push("localhost".to_owned()),
        "localhost" => names.push("127.0.0.1".to_owned()),
        _ => {}
    }
    let mut own = parameters(&format!("Meridian node {}", node.get()), names, now)?;
    own.is_ca = IsCa::ExplicitNoCa;
    own.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    own.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    own.use_authority_key_identifier_extension = true;
    let issuer = Issuer::new(authority_parameters(now)?, KeyPair::from_pem(authority_key)?);
    let key = KeyPair::generate()?;
    Ok(Pem { certificate: own.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
}
