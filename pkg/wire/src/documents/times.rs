//! Makes the times of documents distinct. Equal entries count once, but equal documents are
//! separate events, and a refusal names its entry by its time.

use std::collections::HashMap;

use tailwater_model::Timestamp;

const NANOS_PER_MILLISECOND: i64 = 1_000_000;
/// Half a millisecond, so that the numbers of equal times fit into the other half.
const COARSE_OFFSETS: u32 = 500_000;
const FINE_OFFSETS: u32 = 1000;
/// Times in each of two generations. A forgotten time begins at the offset of its push.
const REMEMBERED_TIMES: usize = 100_000;

/// The source of the nanoseconds that a process adds to the times of documents.
#[derive(Debug)]
pub struct Numbering {
    number: u32,
    /// The next free nanosecond for each recent time.
    current: HashMap<Timestamp, i64>,
    /// The map before it was full.
    previous: HashMap<Timestamp, i64>,
}

impl Numbering {
    /// Begins at a random number, so that other processes use other offsets.
    #[must_use]
    pub fn new(random: u32) -> Self {
        Self { number: random, current: HashMap::new(), previous: HashMap::new() }
    }

    /// Returns distinct times for the documents of one push. Equal ones keep their order.
    pub fn assign(&mut self, written: &[Option<Timestamp>], now: Timestamp) -> Vec<Timestamp> {
        let mut sorted: Vec<_> = written.iter().map(|time| time.unwrap_or(now)).zip(0..).collect();
        sorted.sort_unstable();

        let mut times = vec![now; written.len()];
        let mut next = i64::MIN;
        let mut most_equal = 0;
        for equal in sorted.chunk_by(|a, b| a.0 == b.0) {
            let (time, _) = equal[0];
            next = next.max(self.first_free(time));
            for (_, index) in equal {
                times[*index] = Timestamp(next);
                next = next.saturating_add(1);
            }
            self.remember(time, next);
            most_equal = most_equal.max(equal.len());
        }

        self.number = self.number.wrapping_add(most_equal as u32);
        times
    }

    fn first_free(&self, time: Timestamp) -> i64 {
        if let Some(next) = self.current.get(&time).or_else(|| self.previous.get(&time)) {
            return *next;
        }
        let offsets = if time.0 % NANOS_PER_MILLISECOND == 0 { COARSE_OFFSETS } else { FINE_OFFSETS };
        time.0.saturating_add((self.number % offsets).into())
    }

    fn remember(&mut self, time: Timestamp, next: i64) {
        if self.current.len() >= REMEMBERED_TIMES {
            std::mem::swap(&mut self.current, &mut self.previous);
            self.current.clear();
        }
        self.current.insert(time, next);
    }
}
