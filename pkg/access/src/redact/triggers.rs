//! One pass that finds the built-in patterns which may match a text.
//!
//! A trigger is a short sequence of byte classes. All triggers are searched at once with the
//! Shift-And algorithm, one bit per class.
//!
//! Invariant: every match of a pattern contains one of its triggers. They are chosen so that usual
//! timestamps contain none.

use std::sync::LazyLock;

use super::{BUILT_IN, is_word};

/// Number of 64-bit words of the state.
const LANES: usize = 2;

/// Triggers with the names of their patterns. See [`is_in_class`] for the capital letters.
const TRIGGERS: [(&str, &[&str]); 18] = [
    ("CGGGGGGGGGGGGN", &["credit_card"]),
    ("PDDDSDDDDB", &["phone"]),
    ("QPDDDDDDDB", &["phone", "credit_card"]),
    ("D-DD-DDD", &["ssn"]),
    (".D.D", &["ip_v4"]),
    (".DD.D", &["ip_v4"]),
    (".DDD.D", &["ip_v4"]),
    ("@", &["email"]),
    ("%40", &["email"]),
    ("u004", &["email"]),
    (".eyj", &["jwt"]),
    ("rerW", &["bearer"]),
    ("sicW", &["basic"]),
    ("XYdE", &["secret"]),
    ("KeZE", &["secret"]),
    ("wt_", &["tailwater_token"]),
    ("::", &["ip_v6"]),
    (":HHHHHHHHHHH", &["ip_v6"]),
];

fn is_in_class(class: u8, byte: u8) -> bool {
    let one_of = |bytes: &[u8]| bytes.contains(&byte.to_ascii_lowercase());
    let digit_or = |bytes: &[u8]| byte.is_ascii_digit() || one_of(bytes);
    match class {
        b'B' => !is_word(byte),
        b'C' => one_of(b"23456"),
        b'D' => byte.is_ascii_digit(),
        b'G' => digit_or(b" -"),
        b'H' => digit_or(b"abcdef:"),
        b'N' => byte != b':',
        b'P' => digit_or(b" .-)"),
        b'Q' => digit_or(b")"),
        b'S' => one_of(b" .-"),
        b'W' => one_of(b" \t"),
        // The ends of the keys of `secret`, and what may follow them.
        b'X' => one_of(b"osp"),
        b'Y' => one_of(b"rw"),
        b'K' => one_of(b"rk"),
        b'Z' => one_of(b"tny"),
        b'E' => one_of(b"=:\"'\\ \t"),
        literal => one_of(&[literal]),
    }
}

struct Automaton {
    /// For each byte, the classes that contain it.
    classes: [[u64; LANES]; 256],
    /// The first class of each trigger. The bit below it is unused, so adding these sets them.
    first: [u64; LANES],
    /// For each pattern, the last class of each of its triggers.
    last: [[u64; LANES]; BUILT_IN.len()],
}

static AUTOMATON: LazyLock<Automaton> = LazyLock::new(|| {
    let mut automaton = Automaton { classes: [[0; LANES]; 256], first: [0; LANES], last: [[0; LANES]; _] };
    let (mut lane, mut bit) = (0, 0);
    for (trigger, names) in TRIGGERS {
        if bit + trigger.len() > 64 {
            (lane, bit) = (lane + 1, 0);
        }
        automaton.first[lane] |= 1 << bit;
        for (class, bit) in trigger.bytes().zip(bit..) {
            for (classes, byte) in automaton.classes.iter_mut().zip(0..=u8::MAX) {
                classes[lane] |= u64::from(is_in_class(class, byte)) << bit;
            }
        }
        bit += trigger.len() + 1;
        for (last, pattern) in automaton.last.iter_mut().zip(&BUILT_IN) {
            last[lane] |= u64::from(names.contains(&pattern.name)) << (bit - 2);
        }
    }
    automaton
});

/// Returns one bit per index of [`BUILT_IN`] whose pattern may match.
pub(super) fn candidates(text: &[u8]) -> u16 {
    let Automaton { classes, first, last } = &*AUTOMATON;
    let (mut state, mut seen) = ([0_u64; LANES], [0; LANES]);
    let mut step = |byte: u8| {
        for lane in 0..LANES {
            state[lane] = (state[lane] << 1).wrapping_add(first[lane]) & classes[usize::from(byte)][lane];
            seen[lane] |= state[lane];
        }
    };
    let (chunks, rest) = text.as_chunks::<8>();
    chunks.iter().for_each(|chunk| chunk.iter().copied().for_each(&mut step));
    rest.iter().copied().for_each(&mut step);
    // The end of the text ends a word.
    step(b'\n');
    let is_seen = |last: &[u64; LANES]| last.iter().zip(seen).fold(0, |any, (last, seen)| any | last & seen) != 0;
    last.iter().rev().fold(0, |found, last| found << 1 | u16::from(is_seen(last)))
}
