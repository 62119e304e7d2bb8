//! One leader per lease interval.
//!
//! Spanner's disjointness invariant (OSDI 2012, section 4.1.1): for each group, each leader's lease
//! interval is disjoint from every other leader's. Then a leader may answer reads and give out
//! timestamps inside of its own without asking anybody.

/// A leader's claim to a tablet's timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lease {
    /// The tablet.
    pub tablet: u64,
    /// The term in which it was given. A term has one leader.
    pub term: u64,
    /// The first timestamp, in nanoseconds.
    pub from: u64,
    /// The first timestamp that is no longer its own.
    pub until: u64,
    /// Who has it.
    pub holder: u64,
}

/// Leases that contradict each other, in words: of two holders in one term, and of a later term that
/// does not begin after all earlier ones have ended. In a term, a holder may extend its lease as it
/// likes.
#[must_use]
pub fn leases(leases: &[Lease]) -> Vec<String> {
    let mut leases: Vec<_> = leases.iter().filter(|lease| lease.from < lease.until).collect();
    leases.sort();
    let mut wrong = Vec::new();
    for tablet in leases.chunk_by(|one, next| one.tablet == next.tablet) {
        // Which lease of the terms before ends last.
        let mut last: Option<&Lease> = None;
        for term in tablet.chunk_by(|one, next| one.term == next.term) {
            let first = term[0];
            if let Some(other) = term.iter().find(|lease| lease.holder != first.holder) {
                wrong.push(format!("two leaders in one term: {first:?}, {other:?}"));
            }
            if let Some(before) = last.filter(|before| before.until > first.from) {
                wrong.push(format!("a lease begins before another ends: {before:?}, {first:?}"));
            }
            last = term.iter().copied().chain(last).max_by_key(|lease| lease.until);
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;

    fn lease((term, holder, from, until): (u64, u64, u64, u64)) -> Lease {
        Lease { tablet: 1, term, from, until, holder }
    }

    #[test]
    fn holders_follow_each_other() {
        let wrong = |some: &[_]| leases(&some.iter().copied().map(lease).collect::<Vec<_>>()).len();
        assert_eq!(wrong(&[(2, 5, 20, 30), (1, 4, 0, 15), (1, 4, 10, 20)]), 0);
        assert_eq!(wrong(&[(1, 4, 0, 21), (2, 5, 20, 30)]), 1);
        assert_eq!(wrong(&[(1, 4, 20, 30), (2, 5, 0, 10)]), 1);
        assert_eq!(wrong(&[(1, 4, 0, 10), (1, 5, 20, 30)]), 1);
        // The one in between is shorter.
        assert_eq!(wrong(&[(1, 4, 0, 50), (2, 5, 50, 60), (3, 4, 55, 70)]), 1);
        assert_eq!(wrong(&[(1, 4, 0, 50), (2, 5, 40, 45), (3, 4, 46, 70)]), 2);
        let other = Lease { tablet: 2, ..lease((2, 5, 0, 30)) };
        assert_eq!(leases(&[lease((1, 4, 0, 30)), other]), [""; 0]);
        // What is empty is nobody's.
        assert_eq!(wrong(&[(1, 4, 0, 30), (2, 5, 7, 7)]), 0);
    }

    #[test]
    fn leases_that_were_given_one_after_the_other_are_accepted() {
        for seed in 0..2_000 {
            let chance = &mut Chance(seed);
            let (mut given, mut end) = (Vec::new(), 0);
            for term in 0..chance.below(20) {
                let (holder, mut from) = (chance.below(3), end + chance.below(5));
                for _ in 0..chance.below(4) {
                    end = end.max(from + chance.below(20));
                    given.push(lease((term, holder, from, end)));
                    from += chance.below(end - from + 1);
                }
            }
            given.sort_by_key(|lease| lease.until % 7);
            assert_eq!(leases(&given), [""; 0], "seed {seed}: {given:?}");
        }
    }
}
