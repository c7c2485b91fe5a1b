//! Labels of a finished line: all of them as a shared set, or the group that `by` assigns the line
//! to.
//!
//! Invariants: lines with equal labels of equal categories share one set. Cache keys differ for all
//! lines whose results differ, and distinguish missing from empty labels.

use tailwater_meaning::level;
use tailwater_model::{Category, LabelPair, LabelSet, Labels};

use super::super::names::{DETECTED_LEVEL, ERROR, ERROR_DETAILS, NameId};
use super::{LineLabels, PARSED, PRESENT, SHADOWS};

impl LineLabels {
    /// Appends the grouping key of these labels; different keys mean different groups.
    pub(crate) fn write_group(&self, names: &[NameId], out: &mut Vec<u8>) {
        for id in names {
            Self::write_group_value(self.get(*id).map(str::as_bytes), out);
        }
    }

    /// Appends the part of a group's key for one name.
    #[inline]
    pub(crate) fn write_group_value(value: Option<&[u8]>, out: &mut Vec<u8>) {
        out.extend_from_slice(&value.map_or(u32::MAX, |v| v.len() as u32).to_ne_bytes());
        out.extend_from_slice(value.unwrap_or_default());
    }

    /// Returns the labels of the group with the key of [`LineLabels::write_group`].
    pub(crate) fn group(&self, names: &[NameId]) -> Labels {
        let pairs = names.iter().filter_map(|id| Some((self.names.text(*id).into(), self.get(*id)?.into())));
        Labels::from_pairs_keeping_empty(pairs.collect())
    }

    /// Returns a key of everything that [`LineLabels::finish`] depends on. Valid until
    /// [`LineLabels::epoch`] changes.
    pub(crate) fn key(&mut self) -> &[u8] {
        self.write_key();
        &self.key
    }

    /// Returns all labels of the finished line.
    pub(crate) fn finish(&mut self) -> LabelSet {
        let no_error = self.error.start == self.error.end;
        let no_details = self.details.start == self.details.end;
        if no_error && (self.touched.is_empty() || (self.only_level.is_some() && no_details)) {
            let only_level = self.only_level;
            let in_stream = only_level.is_some() && self.in_stream(DETECTED_LEVEL);
            let Some(stream) = self.streams.get_mut(self.current) else { return LabelSet::default() };
            match only_level {
                None => return stream.set.clone(),
                Some(level) if !in_stream => {
                    let create = || {
                        let mut pairs = stream.set.pairs().to_vec();
                        let (name, value) = (level::LABEL.into(), level.name().into());
                        pairs.push(LabelPair { name, value, category: Category::Metadata });
                        LabelSet::from_pairs(pairs)
                    };
                    return stream.with_level[level as usize].get_or_insert_with(create).clone();
                }
                Some(_) => {}
            }
        }
        self.write_key();
        if let Some(set) = self.sets.get(&self.key) {
            return set.clone();
        }
        let set = self.build();
        self.sets.insert(&self.key, &set);
        set
    }

    /// Writes everything that the finished labels depend on.
    fn write_key(&mut self) {
        self.key.clear();
        self.key.extend_from_slice(&(self.current as u32).to_ne_bytes());
        for id in &self.touched {
            let state = self.states[*id as usize];
            self.key.extend_from_slice(&id.to_ne_bytes());
            let len = if state.flags & PRESENT == 0 { 0 } else { state.value.end - state.value.start };
            self.key.extend_from_slice(&(u64::from(len) << 8 | u64::from(state.flags & SHADOWS)).to_ne_bytes());
            let value = state.value.start as usize..(state.value.start + len) as usize;
            self.key.extend_from_slice(&self.text.as_bytes()[value]);
        }
        for (id, span) in [(ERROR, self.error), (ERROR_DETAILS, self.details)] {
            if span.start != span.end {
                self.key.extend_from_slice(&(id | 1 << 31).to_ne_bytes());
                self.key.extend_from_slice(&(span.end - span.start).to_ne_bytes());
                self.key.extend_from_slice(&self.text.as_bytes()[span.start as usize..span.end as usize]);
            }
        }
    }

    fn build(&self) -> LabelSet {
        let mut pairs = Vec::with_capacity(self.base().len() + self.touched.len() + 2);
        let errors = [(ERROR, self.error), (ERROR_DETAILS, self.details)];
        let is_overruled = |id: &NameId| errors.iter().any(|(name, span)| name == id && span.start != span.end);

        for (id, value) in self.base() {
            if self.flags(*id) & SHADOWS == 0 && !is_overruled(id) {
                pairs.push(self.pair(*id, value, Category::Stream));
            }
        }
        for id in &self.touched {
            let state = self.states[*id as usize];
            if state.flags & PRESENT != 0 && !is_overruled(id) {
                let category = if state.flags & PARSED != 0 { Category::Parsed } else { Category::Metadata };
                pairs.push(self.pair(*id, self.span(state.value), category));
            }
        }
        for (id, span) in errors {
            if span.start != span.end {
                pairs.push(self.pair(id, self.span(span), Category::Parsed));
            }
        }
        LabelSet::from_pairs(pairs)
    }

    fn pair(&self, id: NameId, value: &str, category: Category) -> LabelPair {
        LabelPair { name: self.names.text(id).into(), value: value.into(), category }
    }
}
