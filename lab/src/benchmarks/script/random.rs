//! Random distributions, hashes and permutations, as pgbench defines them.
#![expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "distributions are computed in doubles, and the results are kept in range"
)]

use std::f64::consts::TAU;

use crate::rng::Chance;

/// Blackman and Vigna's xoroshiro128**, seeded by splitmix64. [`permute`] needs this generator to
/// give the same permutation as pgbench.
#[derive(Debug)]
pub(super) struct Generator(u64, u64);

impl Generator {
    pub fn new(seed: u64) -> Self {
        let mut seeds = Chance(seed);
        Self(seeds.draw(), seeds.draw())
    }

    fn draw(&mut self) -> u64 {
        let (first, both) = (self.0, self.0 ^ self.1);
        *self = Self(first.rotate_left(24) ^ both ^ (both << 16), both.rotate_left(37));
        first.wrapping_mul(5).rotate_left(7).wrapping_mul(9)
    }

    /// A number below `end`, which is not 0, without modulo bias.
    pub fn below(&mut self, end: u64) -> u64 {
        if end == 1 {
            return 0;
        }
        loop {
            let candidate = self.draw() >> (end - 1).leading_zeros();
            if candidate < end {
                return candidate;
            }
        }
    }

    /// A number in [0, 1).
    fn fraction(&mut self) -> f64 {
        (self.draw() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

/// The integers that a distribution draws from.
#[derive(Clone, Copy)]
pub(super) struct Range {
    first: i64,
    count: u64,
}

impl Range {
    pub fn new(first: i64, last: i64) -> Result<Self, String> {
        if first > last {
            return Err(format!("the random range from {first} to {last} is empty"));
        }
        let count = last.checked_sub(first).and_then(|width| width.checked_add(1));
        let count = count.ok_or("the random range is too large")?;
        Ok(Self { first, count: count.cast_unsigned() })
    }

    fn nth(self, index: u64) -> i64 {
        self.first + index.min(self.count - 1).cast_signed()
    }

    fn at_fraction(self, fraction: f64) -> i64 {
        self.nth((self.count as f64 * fraction) as u64)
    }

    pub fn uniform(self, generator: &mut Generator) -> i64 {
        self.nth(generator.below(self.count))
    }

    /// Inverts the distribution function of an exponential that is truncated at `rate`.
    pub fn exponential(self, generator: &mut Generator, rate: f64) -> Result<i64, String> {
        if rate.is_nan() || rate <= 0.0 {
            return Err(format!("the parameter of random_exponential must be above 0, not {rate}"));
        }
        Ok(self.at_fraction(-(generator.fraction() * (-rate).exp_m1()).ln_1p() / rate))
    }

    /// Draws normal deviates (Box and Muller) until one is within `limit`.
    pub fn gaussian(self, generator: &mut Generator, limit: f64) -> Result<i64, String> {
        if limit.is_nan() || limit < 2.0 {
            return Err(format!(
                "the parameter of random_gaussian must be at least 2, not {limit}"
            ));
        }
        loop {
            let radius = (-2.0 * (1.0 - generator.fraction()).ln()).sqrt();
            let deviate = radius * (TAU * generator.fraction()).sin();
            if deviate.abs() < limit {
                return Ok(self.at_fraction(0.5 + deviate / limit / 2.0));
            }
        }
    }

    /// The rejection method of Devroye, "Non-Uniform Random Variate Generation", p. 550.
    pub fn zipfian(self, generator: &mut Generator, skew: f64) -> Result<i64, String> {
        if !(1.001..=1000.0).contains(&skew) {
            return Err(format!(
                "the parameter of random_zipfian must be between 1.001 and 1000, not {skew}"
            ));
        }
        let exponent = skew - 1.0;
        // 1 - (1 + 1/rank)^-exponent, in a form that stays accurate for large ranks.
        let step = |rank: f64| -(-exponent * rank.recip().ln_1p()).exp_m1();
        loop {
            let rank = (1.0 - generator.fraction()).powf(-exponent.recip()).floor();
            if rank <= self.count as f64 && generator.fraction() * rank * step(rank) <= step(1.0) {
                return Ok(self.nth(rank as u64 - 1));
            }
        }
    }
}

/// 64-bit FNV-1a of the eight bytes of `value`.
pub(super) fn fnv1a(value: u64, seed: u64) -> u64 {
    let add = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    value.to_le_bytes().into_iter().fold(0xcbf2_9ce4_8422_2325 ^ seed, add)
}

/// Appleby's `MurmurHash64A` of the eight bytes of `value`.
pub(super) fn murmur2(value: u64, seed: u64) -> u64 {
    let multiply = |number: u64| number.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |number: u64| number ^ (number >> 47);
    let block = multiply(fold(multiply(value)));
    fold(multiply(fold(multiply(seed ^ multiply(8) ^ block))))
}

/// The position of `value` in a pseudorandom permutation of `0..size`.
///
/// A window of the largest power of two that fits covers the low end of the range, and its mirror
/// image covers the high end. Each of six rounds scrambles both windows and then rotates the range.
/// Every step is a bijection.
pub(super) fn permute(value: u64, size: i64, seed: u64) -> Result<u64, String> {
    let size = match size {
        ..=0 => return Err(format!("the size of permute must be above 0, not {size}")),
        1 => return Ok(0),
        _ => size.cast_unsigned(),
    };
    let bits = size.ilog2();
    let mask = (1_u64 << bits) - 1;
    let scramble = |position: u64, generator: &mut Generator| {
        let (factor, flip) = (generator.draw() | 1, generator.draw());
        let mixed = (position.wrapping_mul(factor) ^ flip) & mask;
        if position > mask { position } else { ((mixed << 1) & mask) | (mixed >> (bits - 1)) }
    };
    let mirror = |position: u64| size - 1 - position;
    let mut generator = Generator::new(seed);
    let mut position = value % size;
    for _ in 0..6 {
        position = scramble(position, &mut generator);
        position = mirror(scramble(mirror(position), &mut generator));
        position = (position + generator.below(size)) % size;
    }
    Ok(position)
}
