//! A seeded random number generator, for data that must be the same in every run.

/// A sequence of numbers (splitmix64).
#[derive(Debug)]
pub(crate) struct Chance(pub u64);

/// Spreads numbers over all there are: splitmix64's last step.
pub(crate) fn mixed(number: u64) -> u64 {
    let z = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A pseudorandom permutation of the numbers below `count`; `number` is one of them.
///
/// Every step is invertible on the numbers below the next power of two. The steps are repeated until
/// the result is in range (cycle walking), on average less than twice.
pub(crate) fn permuted(mut number: u64, count: u64) -> u64 {
    let bits = ((count - 1) | 1).bit_width();
    let mask = u64::MAX >> (u64::BITS - bits);
    loop {
        for round in 1..=3 {
            number = number.wrapping_mul(mixed(round) | 1).wrapping_add(round) & mask;
            number ^= number >> bits.div_ceil(2);
        }
        if number < count {
            return number;
        }
    }
}

impl Chance {
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed(self.0)
    }

    /// A number below that one, which is not 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.draw() % end
    }

    /// An index into a slice of this length, which is not 0.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or_default()
    }

    /// One of these, both ends included.
    pub fn between(&mut self, from: u64, to: u64) -> u64 {
        from + self.below(to - from + 1)
    }

    /// A share, from 0 to below 1.
    #[expect(clippy::cast_precision_loss, reason = "53 bits are what there is")]
    pub fn share(&mut self) -> f64 {
        (self.draw() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Letters and digits, so many.
    pub fn text(&mut self, from: u64, to: u64) -> String {
        const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
        let length = self.between(from, to);
        self.string(LETTERS, usize::try_from(length).unwrap_or_default())
    }

    /// A string of this length over an ASCII alphabet.
    pub fn string(&mut self, alphabet: &[u8], length: usize) -> String {
        (0..length).map(|_| char::from(alphabet[self.index(alphabet.len())])).collect()
    }
}

/// Numbers of which the first are drawn more often than the others: the `n`th in proportion to `1 / n^theta` (Gray et
/// al., "Quickly generating billion-record synthetic databases", SIGMOD 1994, as YCSB has it).
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Zipf {
    count: f64,
    theta: f64,
    zeta: f64,
    eta: f64,
}

impl Zipf {
    /// For numbers below `count`; `theta` from 0, where all are alike, to below 1.
    #[expect(clippy::cast_precision_loss, reason = "nobody has 2^52 rows")]
    pub fn new(count: u64, theta: f64) -> Self {
        let zeta = (1..=count).map(|n| (n as f64).powf(-theta)).sum();
        Self::with_zeta(count as f64, theta, zeta)
    }

    fn with_zeta(count: f64, theta: f64, zeta: f64) -> Self {
        let first_two = 1.0 + 2.0_f64.powf(-theta);
        let eta = (1.0 - (2.0 / count).powf(1.0 - theta)) / (1.0 - first_two / zeta);
        Self { count, theta, zeta, eta }
    }

    /// Adds one number, which is the least likely.
    pub fn grow(&mut self) {
        let count = self.count + 1.0;
        *self = Self::with_zeta(count, self.theta, self.zeta + count.powf(-self.theta));
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is below the count"
    )]
    pub fn draw(&self, chance: &mut Chance) -> u64 {
        let drawn = chance.share();
        let scaled = drawn * self.zeta;
        if scaled < 1.0 || self.count < 2.0 {
            return 0;
        }
        if scaled < 1.0 + 0.5_f64.powf(self.theta) {
            return 1;
        }
        let place = self.count
            * (self.eta * drawn - self.eta + 1.0).max(0.0).powf(1.0 / (1.0 - self.theta));
        (place as u64).min(self.count as u64 - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permutation_reaches_every_number_once() {
        for count in (1..=130).chain([1_000, 1_024, 1_025, 10_000]) {
            let mut images: Vec<_> = (0..count).map(|number| permuted(number, count)).collect();
            assert!(count < 10 || !images.is_sorted(), "{count}");
            images.sort_unstable();
            assert!(images.into_iter().eq(0..count), "{count}");
        }
    }

    #[test]
    fn a_grown_distribution_equals_a_new_one() {
        let mut zipf = Zipf::new(1, 0.99);
        (1..100).for_each(|_| zipf.grow());
        assert_eq!(zipf, Zipf::new(100, 0.99));
    }

    #[test]
    fn the_first_are_drawn_as_often_as_they_should() {
        let (zipf, mut chance) = (Zipf::new(1_000, 0.99), Chance(1));
        let mut drawn = vec![0_u32; 1_000];
        for _ in 0..100_000 {
            drawn[usize::try_from(zipf.draw(&mut chance)).expect("small")] += 1;
        }
        // 1 / zeta is 0.1306 for a thousand.
        assert!((12_700..13_400).contains(&drawn[0]), "{}", drawn[0]);
        assert!((6_200..7_000).contains(&drawn[1]), "{}", drawn[1]);
        assert!(drawn[10] > drawn[100] && drawn[100] > drawn[900]);
        let (even, mut chance) = (Zipf::new(10, 0.0), Chance(1));
        let mut drawn = [0_u32; 10];
        for _ in 0..10_000 {
            drawn[usize::try_from(even.draw(&mut chance)).expect("small")] += 1;
        }
        assert!(drawn.iter().all(|times| (850..1_150).contains(times)), "{drawn:?}");
    }
}
