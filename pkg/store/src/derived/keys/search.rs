//! The keys that a query requires, and the zones that they exclude.
//!
//! Each key costs a request per run, and one absent key excludes a text. Keys are therefore looked
//! up in rounds, those first that are probably rarest.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tailwater_logql::Prefilter;

use super::Key;
use super::extract::{for_each_key, has_folded_letter};
use crate::derived::Zone;

/// Maximum number of texts that a query looks up.
const MAX_NEEDLES: usize = 16;

/// The rounds of a look-up.
pub(crate) const ROUNDS: [Round; 3] = [
    Round { keys_per_needle: 1, keys: MAX_NEEDLES },
    Round { keys_per_needle: 2, keys: 6 },
    Round { keys_per_needle: 3, keys: 6 },
];

const MAX_KEYS_PER_NEEDLE: usize = 6;

/// The letters of English text, the most frequent first.
const LETTERS_BY_FREQUENCY: &[u8] = b"etaoinsrlcdhupmfgbywvkxjqz";

/// The zones of the keys that were looked up in a run, each in ascending order.
pub(crate) type Postings = BTreeMap<Key, Vec<u32>>;

/// The most keys that a round looks up.
#[derive(Clone, Copy)]
pub(crate) struct Round {
    keys_per_needle: usize,
    keys: usize,
}

/// Conditions that the zone of every matching entry meets.
pub(crate) struct KeySearch {
    clauses: Vec<Clause>,
}

/// Texts of which an entry has at least one.
struct Clause {
    needles: Vec<Needle>,
    /// True if an entry with a disguised character may have none.
    exempts_disguises: bool,
}

/// Some keys of a text, at least one.
struct Needle(Vec<Key>);

impl KeySearch {
    /// Returns `None` if the query requires no key.
    pub(crate) fn new(prefilter: &Prefilter) -> Option<Self> {
        let mut clauses = Vec::new();
        for (_, value) in &prefilter.fields {
            clauses.extend(Clause::new([value.as_bytes()], false));
        }
        for any in &prefilter.literals {
            // Each `s` and `k` doubles the spellings of a text whose case is ignored.
            let (folded, plain): (Vec<&[u8]>, Vec<&[u8]>) =
                any.literals().iter().map(|literal| &**literal).partition(|literal| has_folded_letter(literal));
            clauses.extend(Clause::new(plain, !folded.is_empty()));
        }
        for unparsed in &prefilter.unparsed {
            clauses.extend(Clause::new(unparsed.literals(), false));
        }
        for parsed in &prefilter.parsed {
            // A label that is not parsed is one of the stream or the metadata, which have keys too.
            clauses.extend(Clause::new(parsed.literals(), true));
        }

        clauses.sort_by_key(|clause| clause.needles.len());
        let mut needles = 0;
        clauses.retain(|clause| {
            needles += clause.needles.len();
            needles <= MAX_NEEDLES
        });
        (!clauses.is_empty()).then_some(Self { clauses })
    }

    /// Returns further keys that may exclude some of the zones.
    pub(crate) fn next_keys(&self, round: Round, zones: &[&Zone], known: &Postings) -> Vec<Key> {
        let mut keys = Vec::new();
        for needle in self.clauses.iter().flat_map(|clause| &clause.needles) {
            if zones.iter().any(|zone| needle.may_be_in(zone, known)) {
                keys.extend(needle.0.iter().filter(|key| !known.contains_key(key)).take(round.keys_per_needle));
            }
        }
        keys.dedup();
        keys.truncate(round.keys);
        keys
    }

    /// Returns false only if no entry matches in a zone, which must not be saturated.
    pub(crate) fn may_match(&self, zone: &Zone, known: &Postings) -> bool {
        self.clauses.iter().all(|clause| {
            (clause.exempts_disguises && zone.has_disguises)
                || clause.needles.iter().any(|needle| needle.may_be_in(zone, known))
        })
    }
}

impl Clause {
    /// Returns `None` if one of the texts has no key.
    fn new<'a>(texts: impl IntoIterator<Item = &'a [u8]>, exempts_disguises: bool) -> Option<Self> {
        let needles = texts.into_iter().map(Needle::new).collect::<Option<_>>()?;
        Some(Self { needles, exempts_disguises })
    }
}

impl Needle {
    fn new(text: &[u8]) -> Option<Self> {
        let mut ranked = Vec::new();
        for_each_key(text, |key, piece| ranked.push((Reverse(piece.iter().copied().map(rarity).sum::<usize>()), key)));
        ranked.sort_unstable();
        ranked.dedup();

        let keys: Vec<Key> = ranked.into_iter().map(|(_, key)| key).take(MAX_KEYS_PER_NEEDLE).collect();
        (!keys.is_empty()).then_some(Self(keys))
    }

    fn may_be_in(&self, zone: &Zone, known: &Postings) -> bool {
        self.0.iter().filter_map(|key| known.get(key)).all(|zones| zones.binary_search(&zone.number).is_ok())
    }
}

/// Guesses how much rarer a byte makes a piece of text. Zeros and separators fill many IDs.
fn rarity(byte: u8) -> usize {
    let letters = LETTERS_BY_FREQUENCY.len();
    match byte.to_ascii_lowercase() {
        b'0' | b'-' | b'_' => letters,
        lower => letters + LETTERS_BY_FREQUENCY.iter().position(|letter| *letter == lower).unwrap_or(letters),
    }
}
