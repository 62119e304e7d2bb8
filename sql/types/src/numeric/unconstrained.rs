//! Unconstrained `numeric`, in which each value has its own scale.
//!
//! All decimals of an Arrow array have one scale. In PostgreSQL each numeric has its own, which is
//! displayed (`1.50` is not `1.5`) and determines the scale of results: `10 / 4.0` is
//! `2.5000000000000000`. Where the type does not fix the scale, a number is kept as `Decimal256(76,
//! 38)`. It has 36 digits after the point, and its last two digits hold the display scale plus one:
//!
//! ```text
//! 2.50   2.500000000000000000000000000000000000 03
//! ```
//!
//! DataFusion passes such numbers on, sorts and converts them correctly. For arithmetic and
//! equality the planner substitutes functions that know the format. A number that DataFusion has
//! computed itself has zero in the last two digits, and is displayed without trailing zeros.
//!
//! Results with more than 36 digits after the point are rounded.

use bigdecimal::num_bigint::{BigInt, Sign};
use bigdecimal::{BigDecimal, RoundingMode, Signed, ToPrimitive, Zero};
use datafusion::arrow::datatypes::{DataType, i256};
use datafusion::common::ScalarValue;

use crate::error::{SqlError, SqlState};
use crate::pg_type::arrow::{DIGITS, UNCONSTRAINED};

/// How many of them are shown is below this.
const MARK: i128 = 100;
/// The least number of significant digits of a quotient (`NUMERIC_MIN_SIG_DIGITS`).
const SIGNIFICANT: i64 = 16;

fn too_long() -> SqlError {
    SqlError::unsupported(
        "a numeric value of more than 38 digits before the point is not supported",
    )
}

fn ten(power: i64) -> BigInt {
    BigInt::from(10).pow(u32::try_from(power).unwrap_or_default())
}

/// Like [`ten`] without allocating, for a power of at most 38.
fn small_power_of_ten(power: i64) -> i256 {
    i256::from_i128(10_i128.pow(u32::try_from(power).unwrap_or_default()))
}

/// Encodes a number with its scale.
///
/// # Errors
/// If it has too many digits.
pub fn pack(number: &BigDecimal) -> Result<i256, SqlError> {
    let shown = number.fractional_digit_count().clamp(0, DIGITS.into());
    let (digits, _) =
        number.with_scale_round(shown, RoundingMode::HalfUp).into_bigint_and_exponent();
    let (bytes, is_negative) = (digits.to_signed_bytes_le(), digits.sign() == Sign::Minus);
    let mut all = [if is_negative { 0xff } else { 0 }; 32];
    all.get_mut(..bytes.len()).ok_or_else(too_long)?.copy_from_slice(&bytes);
    pack_digits(i256::from_le_bytes(all), shown)
}

/// Encodes a number that has `shown` of its digits after the point, which must be from 0 to [`DIGITS`].
pub(crate) fn pack_digits(digits: i256, shown: i64) -> Result<i256, SqlError> {
    let unit = small_power_of_ten(i64::from(DIGITS) - shown).wrapping_mul(i256::from_i128(MARK));
    let limit = small_power_of_ten(38).wrapping_mul(small_power_of_ten(38));
    let scaled = digits.checked_mul(unit);
    let scaled = scaled.filter(|it| it.wrapping_abs() < limit).ok_or_else(too_long)?;
    let mark = i256::from(shown + 1);
    Ok(if digits.is_negative() { scaled.wrapping_sub(mark) } else { scaled.wrapping_add(mark) })
}

/// An encoded number as a scalar.
#[must_use]
pub fn scalar(packed: Option<i256>) -> ScalarValue {
    let DataType::Decimal256(precision, scale) = UNCONSTRAINED else { unreachable!() };
    ScalarValue::Decimal256(packed, precision, scale)
}

/// The displayed digits of an encoded number, and how many of them are after the point.
pub(crate) fn unpack(kept: i256) -> (i256, i8) {
    let hundred = i256::from_i128(MARK);
    let mut digits = kept.wrapping_div(hundred);
    let mark = kept.wrapping_sub(digits.wrapping_mul(hundred)).wrapping_abs().as_i128();
    if mark > 0 {
        let scale = i8::try_from(mark - 1).unwrap_or(DIGITS).min(DIGITS);
        return (digits.wrapping_div(small_power_of_ten((DIGITS - scale).into())), scale);
    }
    // Divisions of 256 bits are slow, so trailing zeros are removed by binary search.
    let mut scale = DIGITS;
    for zeros in [32_i8, 16, 8, 4, 2, 1] {
        let divisor = small_power_of_ten(zeros.into());
        if zeros <= scale && digits.wrapping_rem(divisor) == i256::ZERO {
            digits = digits.wrapping_div(divisor);
            scale -= zeros;
        }
    }
    (digits, scale)
}

/// The same number without its scale, so that equal ones are equal.
pub(crate) fn plain(kept: i256) -> i256 {
    kept.wrapping_sub(kept.wrapping_rem(i256::from_i128(MARK)))
}

/// Bytes that sort as the number does, without its scale: how many bytes follow, counted up from
/// `0x80` or for a negative number down from `0x7f`, and then the significant bytes.
pub(crate) fn to_key(kept: i256) -> Vec<u8> {
    let number = plain(kept);
    let (bytes, fill) = (number.to_be_bytes(), if number.is_negative() { 0xff } else { 0 });
    let digits = &bytes[bytes.iter().take_while(|byte| **byte == fill).count()..];
    let length = u8::try_from(digits.len()).unwrap_or_default();
    [&[if number.is_negative() { 0x7f - length } else { 0x80 + length }], digits].concat()
}

/// The inverse of [`to_key`]; nothing if the bytes are malformed.
pub(crate) fn from_key(key: &[u8]) -> Option<i256> {
    let (length, digits) = key.split_first()?;
    let mut bytes = [if *length < 0x80 { 0xff } else { 0 }; 32];
    bytes[32_usize.checked_sub(digits.len())?..].copy_from_slice(digits);
    Some(i256::from_be_bytes(bytes))
}

/// The number as rows hold it: how many digits are behind the point, and all of them in the fewest bytes.
pub(crate) fn to_bytes(kept: i256) -> Vec<u8> {
    let (digits, scale) = unpack(kept);
    let mut bytes = digits.to_le_bytes().to_vec();
    let fill = if digits.is_negative() { 0xff } else { 0 };
    while let [.., before, last] = bytes.as_slice()
        && *last == fill
        && (*before ^ fill) & 0x80 == 0
    {
        bytes.pop();
    }
    bytes.insert(0, scale.to_le_bytes()[0]);
    bytes
}

/// Reads it again; nothing if it is malformed.
pub(crate) fn from_bytes(bytes: &[u8]) -> Option<i256> {
    let (scale, digits) = bytes.split_first()?;
    let scale = i64::from(*scale);
    let number = BigDecimal::new(BigInt::from_signed_bytes_le(digits), scale);
    (scale <= DIGITS.into() && !digits.is_empty()).then_some(())?;
    pack(&number).ok()
}

/// The place of a number's first digit to the base of 10000, and that digit.
fn first_digit(number: &BigDecimal) -> (i64, i64) {
    let (digits, scale) = number.as_bigint_and_exponent();
    if digits.is_zero() {
        return (0, 0);
    }
    let length = i64::try_from(number.digits()).unwrap_or(i64::MAX);
    let weight = (length - scale - 1).div_euclid(4);
    let shift = scale + 4 * weight;
    let digits = digits.abs();
    let first = if shift >= 0 { digits / ten(shift) } else { digits * ten(-shift) };
    (weight, first.to_i64().unwrap_or(i64::MAX))
}

/// The sum, with the larger scale of the two. The library ignores the scale of a zero.
#[must_use]
pub fn sum(left: &BigDecimal, right: &BigDecimal) -> BigDecimal {
    (left + right).with_scale(left.fractional_digit_count().max(right.fractional_digit_count()))
}

/// The product, with the scales added up, as PostgreSQL has it: the library drops zeros where one factor is 1.
#[must_use]
pub fn product(left: &BigDecimal, right: &BigDecimal) -> BigDecimal {
    let ((l, left), (r, right)) = (left.as_bigint_and_scale(), right.as_bigint_and_scale());
    BigDecimal::new(l.as_ref() * r.as_ref(), left + right)
}

/// The remainder, with the larger scale of the two. The divisor is not zero.
#[must_use]
pub fn remainder(left: &BigDecimal, right: &BigDecimal) -> BigDecimal {
    (left % right).with_scale(left.fractional_digit_count().max(right.fractional_digit_count()))
}

/// The quotient, with as many digits as PostgreSQL gives it.
///
/// Source: `select_div_scale` in `src/backend/utils/adt/numeric.c`.
///
/// # Errors
/// `22012` for a division by zero.
pub fn quotient(left: &BigDecimal, right: &BigDecimal) -> Result<BigDecimal, SqlError> {
    if right.is_zero() {
        return Err(SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero"));
    }
    let ((weight, first), (other_weight, other_first)) = (first_digit(left), first_digit(right));
    let weight = weight - other_weight - i64::from(first <= other_first);
    let ((digits, scale), (divisor, other)) =
        (left.as_bigint_and_exponent(), right.as_bigint_and_exponent());
    let wanted = (SIGNIFICANT - 4 * weight).max(scale).max(other).clamp(0, 1000);
    let shift = wanted + other - scale;
    let (digits, divisor) =
        if shift >= 0 { (digits * ten(shift), divisor) } else { (digits, divisor * ten(-shift)) };
    let (quotient, rest) = (&digits / &divisor, &digits % &divisor);
    let up = rest.abs() * 2 >= divisor.abs();
    let away = if digits.is_negative() == divisor.is_negative() { 1 } else { -1 };
    Ok(BigDecimal::new(if up { quotient + away } else { quotient }, wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> BigDecimal {
        text.parse().expect("a number")
    }

    #[test]
    fn numbers_keep_their_scale() {
        for text in ["0", "0.00", "1.50", "-1.50", "-0.001", "12345678901234567890.123456"] {
            let (digits, scale) = unpack(pack(&number(text)).expect("short"));
            let back = BigDecimal::new(digits.to_string().parse().expect("digits"), scale.into());
            assert_eq!(
                back.as_bigint_and_exponent(),
                number(text).as_bigint_and_exponent(),
                "{text}"
            );
        }
        assert!(pack(&number("1e38")).is_err());
    }

    #[test]
    fn every_scale_is_restored_or_inferred() {
        for scale in 0..=DIGITS {
            for digits in [7_i64, -7, i64::MAX] {
                let kept = pack(&BigDecimal::new(digits.into(), scale.into())).expect("short");
                assert_eq!(unpack(kept), (i256::from(digits), scale));
                assert_eq!(unpack(plain(kept)), (i256::from(digits), scale));
            }
        }
        assert_eq!(unpack(i256::ZERO), (i256::ZERO, 0));
    }

    #[test]
    fn numbers_are_rounded_before_their_length_is_checked() {
        for sign in ["", "-"] {
            let largest = format!("{sign}{}.{}", "9".repeat(38), "9".repeat(36));
            let (digits, scale) = unpack(pack(&number(&format!("{largest}4"))).expect("short"));
            assert_eq!((digits.to_string(), scale), (largest.replace('.', ""), DIGITS));
            for text in [format!("{largest}5"), format!("{sign}1e39"), format!("{sign}1e200")] {
                assert!(pack(&number(&text)).is_err(), "{text}");
            }
        }
    }

    #[test]
    fn equal_numbers_are_equal_without_it() {
        let kept = |text| plain(pack(&number(text)).expect("short"));
        assert_eq!(kept("1.50"), kept("1.5"));
        assert_eq!(kept("-2"), kept("-2.000"));
        assert_eq!(unpack(kept("2.500")), (i256::from_i128(25), 1));
        assert_eq!(unpack(kept("200")), (i256::from_i128(200), 0));
    }

    #[test]
    fn keys_sort_as_numbers_and_ignore_the_scale() {
        let key = |text| to_key(pack(&number(text)).expect("short"));
        let ascending = ["-9e37", "-256", "-1.5", "-1e-36", "0", "1e-36", "0.5", "2", "10", "9e37"];
        assert!(ascending.map(key).is_sorted_by(|one, other| one < other));
        assert_eq!((key("-2.50"), key("0.000")), (key("-2.5"), key("0")));
        for text in ascending {
            assert_eq!(from_key(&key(text)), Some(plain(pack(&number(text)).expect("short"))));
        }
    }

    /// From PostgreSQL 15.
    #[test]
    fn quotients_have_postgresqls_scale() {
        for (left, right, expected) in [
            ("1", "3", "0.33333333333333333333"),
            ("10", "4", "2.5000000000000000"),
            ("1", "1", "1.00000000000000000000"),
            ("100", "7.0", "14.2857142857142857"),
            ("-1", "8", "-0.12500000000000000000"),
            ("2", "3", "0.66666666666666666667"),
            ("1234567890", "7", "176366841.42857143"),
            ("0.001", "3", "0.00033333333333333333"),
        ] {
            let quotient = quotient(&number(left), &number(right)).expect("divides");
            assert_eq!(quotient.to_plain_string(), expected, "{left} / {right}");
        }
    }
}
