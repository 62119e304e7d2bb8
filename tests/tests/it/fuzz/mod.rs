//! Fuzz targets: valid input, mutated by a seed. `.ci/full fuzz` runs them with fresh seeds, and
//! `MERIDIAN_SEEDS=from..to` selects others.

mod clients;
mod peers;
mod statements;

use meridian_tests::support::{Raw, Server, cstr, kinds};

/// Random choices that a seed determines (`SplitMix64`).
struct Random(u64);

impl Random {
    /// A number below `end`, which is not 0.
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) >> 32).expect("32 bits") % end
    }

    fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len())]
    }

    /// Up to `most` random bytes.
    fn bytes(&mut self, most: usize) -> Vec<u8> {
        (0..self.below(most + 1)).map(|_| self.below(256).to_le_bytes()[0]).collect()
    }

    /// Changes, inserts or removes bytes in one to three places.
    fn mutate(&mut self, bytes: &mut Vec<u8>) {
        const EXTREMES: [&[u8]; 6] =
            [&[0], &[0xff], &[0; 4], &[0xff; 4], &[0x7f, 0xff, 0xff, 0xff], &[0x80, 0, 0, 0]];
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len() + 1);
            match self.below(8) {
                0 => bytes.truncate(at),
                1 => drop(bytes.splice(at..at, self.bytes(8))),
                2 => drop(bytes.drain(at..bytes.len().min(at + self.below(8)))),
                3 | 4 => {
                    let new = self.pick(&EXTREMES).iter();
                    bytes[at..].iter_mut().zip(new).for_each(|(byte, new)| *byte = *new);
                }
                _ if at < bytes.len() => bytes[at] ^= 1 << self.below(8),
                _ => {}
            }
        }
    }
}

/// Runs a target against a server of one node, which must then still serve.
fn against_a_server(target: impl AsyncFnOnce(&Server) -> String) -> String {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let options = ["--topology", "local", "--epsilon", "0ms", "--nodes", "1"];
        let server = Server::start(&options).await;
        let summary = target(&server).await;
        let (mut raw, _) = Raw::session(server.port).await;
        raw.message(b'Q', &cstr("SELECT 1")).await;
        assert_eq!(kinds(&raw.until(b'Z').await), "TDCZ");
        assert!(!server.stderr().contains("panicked"), "the server panicked");
        summary
    })
}
