//! `pgcrypto`: hashes, random bytes, and password hashes with bcrypt.

use base64::Engine as _;
use base64::alphabet::BCRYPT;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use hmac::digest::block_api::BlockSizeUser;
use hmac::{KeyInit, Mac, SimpleHmac};
use md5::Md5;
use meridian_sql_types::{PgType, SqlError, SqlState, Value};
use meridian_truetime::threads::blocking;
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use super::{Entropy, Extension};
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of, of_session};

pub(super) const EXTENSION: Extension = Extension {
    name: "pgcrypto",
    version: "1.3",
    comment: "cryptographic functions",
    functions: &["crypt", "digest", "gen_random_bytes", "gen_random_uuid", "gen_salt", "hmac"],
    unsupported: &[
        "armor",
        "dearmor",
        "decrypt",
        "decrypt_iv",
        "encrypt",
        "encrypt_iv",
        "pgp_armor_headers",
        "pgp_key_id",
        "pgp_pub_decrypt",
        "pgp_pub_decrypt_bytea",
        "pgp_pub_encrypt",
        "pgp_pub_encrypt_bytea",
        "pgp_sym_decrypt",
        "pgp_sym_decrypt_bytea",
        "pgp_sym_encrypt",
        "pgp_sym_encrypt_bytea",
    ],
};

const SALT_TEXT: GeneralPurpose =
    GeneralPurpose::new(&BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
/// The highest cost of bcrypt. A hash cannot be canceled, and each step doubles its time.
const MAX_COST: u32 = 12;

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn hash_with<D: Digest + BlockSizeUser>(data: &[u8], key: Option<&[u8]>) -> Outcome {
    let Some(key) = key else { return Ok(D::digest(data).to_vec().into()) };
    let mac = SimpleHmac::<D>::new_from_slice(key).map_err(|error| invalid(error.to_string()))?;
    Ok(mac.chain_update(data).finalize().into_bytes().to_vec().into())
}

/// The hash of data, or with a key its HMAC.
fn hash(algorithm: &str, data: &[u8], key: Option<&[u8]>) -> Outcome {
    match algorithm.to_ascii_lowercase().as_str() {
        "md5" => hash_with::<Md5>(data, key),
        "sha1" => hash_with::<Sha1>(data, key),
        "sha224" => hash_with::<Sha224>(data, key),
        "sha256" => hash_with::<Sha256>(data, key),
        "sha384" => hash_with::<Sha384>(data, key),
        "sha512" => hash_with::<Sha512>(data, key),
        _ => Err(invalid(format!("Cannot use \"{algorithm}\": No such hash algorithm"))),
    }
}

fn only_bcrypt() -> SqlError {
    SqlError::unsupported("password hashes other than bf are not supported")
        .hint("Use gen_salt('bf').")
}

fn salt_text(cost: u32, salt: [u8; 16]) -> String {
    format!("$2a${cost:02}${}", SALT_TEXT.encode(salt))
}

fn check_cost(cost: u32) -> Result<u32, SqlError> {
    if cost > MAX_COST {
        let message = format!("the cost of a password hash is limited to {MAX_COST}");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(cost)
}

fn crypt(call: &Call<'_>) -> Outcome {
    let setting = call.text(1).strip_prefix("$2a$").ok_or_else(only_bcrypt)?;
    let parts = setting.split_once('$').and_then(|(cost, rest)| {
        let cost = cost.parse().ok().filter(|it| cost.len() == 2 && (4..=31).contains(it))?;
        Some((cost, SALT_TEXT.decode(rest.get(..22)?).ok()?.try_into().ok()?))
    });
    let (cost, salt) = parts.ok_or_else(|| invalid("invalid salt"))?;
    let password: Vec<u8> = call.text(0).bytes().chain([0]).take(72).collect();
    let cost = check_cost(cost)?;
    let hash = blocking(|| bcrypt::bcrypt(cost, salt, &password));
    Ok((salt_text(cost, salt) + &SALT_TEXT.encode(&hash[..23])).into())
}

fn gen_salt(entropy: &Entropy, arguments: &[Value]) -> Outcome {
    match arguments[0].as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("bf") => {}
        Some("des" | "md5" | "xdes") => return Err(only_bcrypt()),
        _ => return Err(invalid("gen_salt: Unknown salt algorithm")),
    }
    let cost = match arguments.get(1).map(integer) {
        None | Some(Some(0)) => 6,
        Some(Some(cost @ 4..=31)) => check_cost(cost)?,
        _ => return Err(invalid("gen_salt: Incorrect number of rounds")),
    };
    Ok(salt_text(cost, entropy.bytes()?).into())
}

/// A parameter of no declared type arrives as text.
fn integer(value: &Value) -> Option<u32> {
    value.as_int().map_or_else(|| value.as_str()?.trim().parse().ok(), |it| it.try_into().ok())
}

fn gen_random_bytes(entropy: &Entropy, count: &Value) -> Outcome {
    let Some(count @ 1..=1024) = integer(count) else {
        let code = SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION;
        return Err(SqlError::new(code, "Length not in range"));
    };
    let mut bytes = vec![0; count as usize];
    entropy.fill(&mut bytes).map(|()| bytes.into())
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("digest(text, text) bytea", |c| hash(c.text(1), c.text(0).as_bytes(), None)),
        of("digest(bytea, text) bytea", |c| hash(c.text(1), c.bytes(0), None)),
        of("hmac(text, text, text) bytea", |c| {
            hash(c.text(2), c.text(0).as_bytes(), Some(c.text(1).as_bytes()))
        }),
        of("hmac(bytea, bytea, text) bytea", |c| hash(c.text(2), c.bytes(0), Some(c.bytes(1)))),
        of("crypt(text, text) text", crypt),
    ]
}

pub(super) fn volatile_functions(entropy: &Entropy) -> Vec<Functions> {
    let (for_salts, for_bytes) = (entropy.clone(), entropy.clone());
    vec![
        of_session("gen_salt", 1..=2, PgType::Text, move |it| gen_salt(&for_salts, it)),
        of_session("gen_random_bytes", 1..=1, PgType::Bytea, move |it| {
            gen_random_bytes(&for_bytes, &it[0])
        }),
    ]
}
