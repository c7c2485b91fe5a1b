//! Tests of the keyring, and its helpers for the tests of seals.

use tailwater_model::SystemClock;

use super::*;

pub(in crate::access) fn open(folder: &tempfile::TempDir) -> Arc<Keyring> {
    let config = Config { data_dir: folder.path().to_owned(), ..Config::default() };
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let keyring = Keyring::open(&config, &clock, Gauge::default());
    keyring.refresh();
    Arc::new(keyring)
}

pub(in crate::access) fn send(from: &Keyring, to: &Keyring) {
    to.merge(&from.encode());
}

fn knows(keyring: &Keyring, other: &Keyring) -> bool {
    keyring.find(&public_key(&other.pair).0).is_some()
}

#[test]
fn keys_outlast_their_process_and_are_passed_on() {
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = open(&folders[0]);
    let second = open(&folders[1]);
    assert!(!knows(&second, &first));

    send(&first, &second);
    second.save();
    let restarted = open(&folders[1]);
    assert_eq!(restarted.resume_keys(), second.resume_keys());

    let third = open(&folders[2]);
    send(&restarted, &third);
    assert!(knows(&third, &first) && knows(&third, &second) && knows(&third, &restarted));
}

#[test]
fn old_and_excess_keys_are_dropped() {
    let keyring = open(&tempfile::tempdir().unwrap());
    let entry = |number: usize, age: Duration| Entry {
        public_key: Digest::of(&number.to_be_bytes()),
        resume_key: Digest::default(),
        seen_at: SystemClock.now().saturating_sub(age).nanos(),
    };

    keyring.add(vec![entry(0, keyring.retention), entry(1, MIN_RETENTION), entry(1, MIN_RETENTION)]);
    assert_eq!(keyring.count.get(), 2);

    keyring.add((2..2 * MAX_KEYS).map(|number| entry(number, RETENTION_MARGIN)).collect());
    assert_eq!(keyring.count.get(), MAX_KEYS as i64);
    assert!(knows(&keyring, &keyring));
    assert_eq!(keyring.find(&entry(1, Duration::ZERO).public_key.0), None);
}

#[test]
fn damaged_file_is_replaced_and_newer_one_stays() {
    for (text, stays) in [("{\"vers", false), (r#"{"version":2,"keys":7}"#, true)] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE_NAME);
        std::fs::write(&path, text).unwrap();

        open(&folder).save();
        assert_eq!(std::fs::read_to_string(&path).unwrap() == text, stays, "{text}");
    }
}
