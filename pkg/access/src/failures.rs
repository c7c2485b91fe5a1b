//! The limit on wrong credentials per address.
//!
//! Invariants:
//! * A repeated wrong credential counts once, so one sender with an old token locks out nobody who
//!   shares its address.
//! * A blocked address can still use the credentials that it has used in the last hour.
//! * Memory is bounded by [`MAX_ENTRIES`]; the oldest entries are evicted.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use tailwater_model::{Digest, Timestamp};

use crate::BoundedMap;

/// Most addresses with failures, and most good and most wrong credentials of all addresses.
const MAX_ENTRIES: usize = 100_000;

const WINDOW: Duration = Duration::from_secs(60);
const MAX_BLOCK: Duration = Duration::from_secs(15 * 60);

/// Time for which a credential, and the length of the last block, are remembered.
const MEMORY: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug)]
struct Failures {
    window_start: Timestamp,
    count: u32,
    blocked_until: Timestamp,
    last_block: Duration,
}

/// Counts wrong credentials, and blocks addresses with too many.
#[derive(Debug)]
pub struct FailureLimiter {
    /// 0 blocks nobody.
    per_minute: u32,
    failures: BoundedMap<IpAddr, Failures>,
    last_used: BoundedMap<(IpAddr, Digest), Timestamp>,
    last_refused: BoundedMap<(IpAddr, Digest), Timestamp>,
}

/// The address by which a sender is limited. An IPv6 host usually controls its whole /64.
#[must_use]
pub fn sender_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

impl FailureLimiter {
    /// Creates a limiter that blocks after `per_minute` failures.
    #[must_use]
    pub fn new(per_minute: u32) -> Self {
        Self {
            per_minute,
            failures: BoundedMap::new(MAX_ENTRIES),
            last_used: BoundedMap::new(MAX_ENTRIES),
            last_refused: BoundedMap::new(MAX_ENTRIES),
        }
    }

    /// The time for which a credential from this address is refused without a look at it.
    #[must_use]
    pub fn wait(&self, address: IpAddr, credential: &Digest, now: Timestamp) -> Option<Duration> {
        let address = sender_network(address);
        let until = self.failures.get(&address)?.blocked_until;
        if until <= now {
            return None;
        }

        let is_known = self.last_used.get(&(address, *credential)).is_some_and(|used| now.since(*used) < MEMORY);
        if is_known { None } else { Some(until.since(now).min(MAX_BLOCK)) }
    }

    /// Records a good credential.
    pub fn succeed(&mut self, address: IpAddr, credential: &Digest, now: Timestamp) {
        self.last_used.insert((sender_network(address), *credential), now);
    }

    /// Records a wrong credential. Returns the length of the block, if one begins.
    pub fn fail(&mut self, address: IpAddr, credential: &Digest, now: Timestamp) -> Option<Duration> {
        let address = sender_network(address);
        let first = Failures { window_start: now, count: 0, blocked_until: Timestamp::MIN, last_block: Duration::ZERO };
        let mut failures = self.failures.get(&address).copied().unwrap_or(first);
        if self.per_minute == 0 || now < failures.blocked_until {
            return None;
        }

        let key = (address, *credential);
        let is_counted = self.last_refused.get(&key).is_some_and(|refused| now.since(*refused) < MEMORY);
        self.last_refused.insert(key, now);
        if is_counted {
            return None;
        }

        if now.since(failures.window_start) >= WINDOW {
            failures.window_start = now;
            failures.count = 0;
        }
        failures.count += 1;

        let mut block = None;
        if failures.count >= self.per_minute {
            let is_repeated = now.since(failures.blocked_until) < MEMORY;
            failures.last_block = if is_repeated { (failures.last_block * 2).min(MAX_BLOCK) } else { WINDOW };
            failures.blocked_until = now.saturating_add(failures.last_block);
            block = Some(failures.last_block);
        }

        self.failures.insert(address, failures);
        block
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(0).saturating_add(Duration::from_secs(seconds))
    }

    #[test]
    fn blocks_double_up_to_their_limit() {
        let mut limiter = FailureLimiter::new(2);
        let address = IpAddr::from([192, 0, 2, 1]);
        let mut now = 0;
        let mut guesses = (0..=u8::MAX).map(|number| Digest::of(&[number]));
        let mut guess = |limiter: &mut FailureLimiter, now| limiter.fail(address, &guesses.next().unwrap(), now);

        for (pause, minutes) in [(0, 1), (0, 2), (0, 4), (0, 8), (0, 15), (0, 15), (3600, 1)] {
            now += pause;
            assert_eq!(guess(&mut limiter, at(now)), None);
            assert_eq!(guess(&mut limiter, at(now)), Some(Duration::from_secs(minutes * 60)));
            now += minutes * 60;
            assert_eq!(limiter.wait(address, &Digest::default(), at(now - 1)), Some(Duration::from_secs(1)));
            assert_eq!(limiter.wait(address, &Digest::default(), at(now)), None);
        }
        assert_eq!([guess(&mut limiter, at(now)), guess(&mut limiter, at(now + 60))], [None, None]);
    }

    #[test]
    fn repeated_credential_counts_once() {
        let mut limiter = FailureLimiter::new(2);
        let address = IpAddr::from([192, 0, 2, 1]);
        let old = Digest::of(b"old");

        for second in 0..7200 {
            assert_eq!(limiter.fail(address, &old, at(second)), None);
        }
        assert_eq!(limiter.fail(address, &Digest::of(b"a"), at(7200)), None);
        assert_eq!(limiter.fail(address, &Digest::of(b"b"), at(7200)), Some(WINDOW));
    }

    #[test]
    fn block_covers_a_network_but_not_known_credentials() {
        let address = "2001:db8::1".parse().unwrap();
        let old = Digest::of(b"old");
        let recent = Digest::of(b"recent");
        let new = Digest::of(b"new");

        let mut limiter = FailureLimiter::new(1);
        limiter.succeed(address, &old, at(0));
        limiter.succeed(address, &recent, at(1));
        limiter.fail(address, &Digest::of(b"wrong"), at(3600));

        let is_blocked = |address, credential| limiter.wait(address, credential, at(3600)).is_some();
        assert!(is_blocked(address, &old));
        assert!(!is_blocked(address, &recent));
        assert!(is_blocked("2001:db8::2".parse().unwrap(), &new));
        assert!(!is_blocked("2001:db8:0:1::1".parse().unwrap(), &new));
    }
}
