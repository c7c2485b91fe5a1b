//! Choice of the type of a column, and its encoding.
//!
//! The types are tried from the cheapest to query: clock, dictionary, hexadecimal, number. An
//! attempt ends as soon as it needs too many forms. Text takes all that remains, and large
//! dictionaries, because every query decodes the forms of all columns.

use std::hash::Hash;

use hashbrown::HashMap;
use tailwater_logql::shape::ByteSet;
use tailwater_model::varint;

use super::Row;
use super::shapes::ColumnValues;
use crate::Error;
use crate::block::codec::write_signed;
use crate::group::column::HEAD_PLANES;
use crate::group::form::{Form, HexBytes, Style, is_same};
use crate::group::header::{FORM_MEMORY, MAX_FORMS, Payload, Prediction};
use crate::group::planes::PlaneWriter;

/// Maximum size of the forms of a column in bytes, because they are in the header.
const MAX_FORM_BYTES: usize = 16 << 10;

/// Maximum memory of a dictionary in a decoded header, in bytes.
const MAX_DICTIONARY_BYTES: usize = 768;

/// Most possible numbers per distinct one for which numbers take no more space than a dictionary.
const MAX_RANGE_PER_NUMBER: u64 = 16;

/// Fewest values per form. With fewer, the forms are text that every query would have to read.
const MIN_VALUES_PER_FORM: usize = 4;

/// Number of forms that any column may have.
const FEW_FORMS: usize = 4;

/// Number of values from which the type and the prediction of a column are guessed.
const SAMPLE_LEN: usize = 128;

/// Bits per value that a prediction must save, because it takes time to undo.
const MIN_SAVED_BITS: u64 = 2;

/// Text payloads of all columns of a group, for its grams.
#[derive(Default)]
pub(super) struct Texts {
    /// Each text with a line feed after it.
    pub(super) bytes: Vec<u8>,
    pub(super) lengths: Vec<u32>,
}

/// Description and parts of a column.
pub(super) struct EncodedColumn<'a> {
    pub(super) forms: Vec<Form<'a>>,
    pub(super) payload: Payload,
    pub(super) head: Vec<u8>,
    pub(super) body: Vec<u8>,
}

/// Values as forms and payloads.
struct Parsed<'a, T> {
    forms: Vec<Form<'a>>,
    codes: Vec<u8>,
    /// One per value. Those of literal forms repeat the previous one.
    payloads: Vec<T>,
}

/// Splits values into forms and payloads. Returns `None` if that takes too many forms.
fn parse<'a, T: Copy + Default>(
    values: &[&'a [u8]],
    form_of: impl Fn(&'a [u8]) -> Form<'a>,
    payload_of: impl Fn(Style, &[u8]) -> Option<T>,
) -> Option<Parsed<'a, T>> {
    let max_forms = (values.len() / MIN_VALUES_PER_FORM).clamp(FEW_FORMS, MAX_FORMS);
    let mut parsed = Parsed { forms: Vec::new(), codes: Vec::with_capacity(values.len()), payloads: Vec::new() };
    parsed.payloads.reserve(values.len());
    let mut numbers: HashMap<Form<'a>, u8> = HashMap::new();
    let mut form_bytes = 0;
    let mut code = 0;
    let mut payload = T::default();

    for value in values {
        let fit = |form: &Form<'_>| match form.style {
            Style::Literal => is_same(form.prefix, value).then_some(payload),
            style => payload_of(style, form.payload(value)?),
        };
        // Most values have the form of the previous one.
        payload = match parsed.forms.get(usize::from(code)).and_then(fit) {
            Some(payload) => payload,
            None => {
                let form = form_of(value);
                code = *numbers.entry(form).or_insert_with(|| {
                    form_bytes += form.prefix.len() + form.suffix.len();
                    parsed.forms.push(form);
                    (parsed.forms.len() - 1) as u8
                });
                if parsed.forms.len() > max_forms || form_bytes > MAX_FORM_BYTES {
                    return None;
                }
                fit(&form)?
            }
        };
        parsed.codes.push(code);
        parsed.payloads.push(payload);
    }
    Some(parsed)
}

/// Returns the distinct items in the order of their first use, and for each item how far back from
/// the newest distinct one it is; 0 for a new one. If few items repeat, all count as distinct.
fn deduplicate<T: Copy + Eq + Hash>(items: &[T]) -> (Vec<T>, Vec<u16>) {
    let mut numbers: HashMap<T, u16> = HashMap::with_capacity(items.len());
    let mut distinct = Vec::with_capacity(items.len());
    let mut references = Vec::with_capacity(items.len());
    for item in items {
        let next = distinct.len() as u16;
        let number = *numbers.entry(*item).or_insert(next);
        if number == next {
            distinct.push(*item);
        }
        references.push(next - number);

        // Identifiers that have not repeated so far are not worth the search.
        if references.len() == 4 * SAMPLE_LEN && distinct.len() == references.len() {
            return (items.to_vec(), Vec::new());
        }
    }

    if distinct.len() == items.len() {
        references.clear();
    }
    (distinct, references)
}

fn bits(value: u64) -> u64 {
    (u64::BITS - value.leading_zeros()).into()
}

/// Encodes one column.
pub(super) struct ColumnEncoder<'e, 'a> {
    pub(super) rows: &'e [Row<'a>],
    pub(super) column: &'e ColumnValues<'a>,
    pub(super) writer: &'e mut PlaneWriter,
    pub(super) texts: &'e mut Texts,
}

impl<'a> ColumnEncoder<'_, 'a> {
    pub(super) fn encode(mut self) -> Result<EncodedColumn<'a>, Error> {
        let values = &self.column.values;
        let parse_numbers = || parse(values, Form::of_number, Style::parse_number);

        // Even few distinct times are better stored as their distance from the timestamps.
        let has_clock = values.len() > FEW_FORMS && values.first().is_some_and(|value| Form::of_clock(value).is_some());
        if has_clock && let Some(parsed) = parse_numbers() {
            return self.numbers(&parsed);
        }

        if let Some(dictionary) = parse(values, Form::literal, |_, _| Some(())) {
            let memory: usize = dictionary.forms.iter().map(|form| form.prefix.len() + FORM_MEMORY).sum();
            if memory <= MAX_DICTIONARY_BYTES {
                return self.start(&dictionary, Payload::None);
            }
            let words: Vec<&[u8]> = dictionary.forms.iter().map(|form| form.prefix).collect();
            if !are_dense_numbers(&words) {
                return self.dictionary_as_text(&words, &dictionary.codes);
            }
        }
        if looks_hexadecimal(values)
            && let Some(parsed) = parse(values, Form::of_hex, Style::parse_hex)
        {
            return self.hex(&parsed);
        }
        match parse_numbers() {
            Some(parsed) => self.numbers(&parsed),
            None => self.text(),
        }
    }

    /// Returns a column whose head has the form of each value.
    fn start<T>(&mut self, parsed: &Parsed<'a, T>, payload: Payload) -> Result<EncodedColumn<'a>, Error> {
        let mut head = Vec::new();
        if parsed.forms.len() > 1 {
            self.writer.integers(&parsed.codes, &mut head)?;
        }
        Ok(EncodedColumn { forms: parsed.forms.clone(), payload, head, body: Vec::new() })
    }

    fn numbers(&mut self, parsed: &Parsed<'a, i64>) -> Result<EncodedColumn<'a>, Error> {
        let min = parsed.payloads.iter().copied().min().unwrap_or_default();
        let max = parsed.payloads.iter().copied().max().unwrap_or_default();
        let prediction = self.choose_prediction(parsed, min);
        let mut column = self.start(parsed, Payload::Numbers { min, max, prediction })?;

        let mut stored = parsed.payloads.clone();
        if prediction != Prediction::None {
            let reference = self.make_residuals(parsed, prediction, &mut stored);
            write_signed(&mut column.head, reference);
        }
        self.writer.integers(&stored, &mut column.head)?;
        Ok(column)
    }

    fn choose_prediction(&self, parsed: &Parsed<'a, i64>, min: i64) -> Prediction {
        let sample = &parsed.payloads[..parsed.payloads.len().min(SAMPLE_LEN)];
        let plain_bits: u64 = sample.iter().map(|number| bits(number.abs_diff(min))).sum();
        let mut best = Prediction::None;
        let mut best_bits = plain_bits.saturating_sub(MIN_SAVED_BITS * sample.len() as u64);

        let by_time = [9, 6, 3, 0].map(|exponent| Prediction::Timestamp { exponent });
        for prediction in std::iter::once(Prediction::Previous).chain(by_time) {
            let mut residuals = sample.to_vec();
            self.make_residuals(parsed, prediction, &mut residuals);
            let needed = residuals.iter().map(|residual| bits(residual.cast_unsigned())).sum();
            if needed < best_bits {
                best = prediction;
                best_bits = needed;
            }
        }
        best
    }

    /// Replaces the first numbers of the column by their distance from a prediction and from the
    /// returned reference, in zigzag encoding.
    fn make_residuals(&self, parsed: &Parsed<'a, i64>, prediction: Prediction, numbers: &mut [i64]) -> i64 {
        if let Prediction::Timestamp { exponent } = prediction {
            for ((number, code), row) in numbers.iter_mut().zip(&parsed.codes).zip(&self.column.rows) {
                let style = parsed.forms[usize::from(*code)].style;
                *number = number.wrapping_sub(style.predict(self.rows[*row as usize].timestamp, exponent));
            }
        }

        let reference = numbers.first().copied().unwrap_or_default();
        let mut base = reference;
        for number in numbers {
            let residual = number.wrapping_sub(base);
            if prediction == Prediction::Previous {
                base = *number;
            }
            *number = varint::zigzag(residual).cast_signed();
        }
        reference
    }

    fn hex(&mut self, parsed: &Parsed<'a, HexBytes>) -> Result<EncodedColumn<'a>, Error> {
        let digits = parsed.forms.iter().map(|form| form.style.hex_digits()).max().unwrap_or_default();
        let width = digits.div_ceil(2).max(1);
        let (distinct, references) = deduplicate(&parsed.payloads);
        let mut column = self.start(parsed, Payload::Hex { count: distinct.len() as u32, width: width as u8 })?;
        if !references.is_empty() {
            self.writer.integers(&references, &mut column.head)?;
        }

        let mut plane = Vec::with_capacity(distinct.len());
        for index in 0..width {
            plane.clear();
            plane.extend(distinct.iter().map(|bytes| bytes[index]));
            self.writer.plane(&plane, if index < HEAD_PLANES { &mut column.head } else { &mut column.body })?;
        }
        Ok(column)
    }

    fn text(&mut self) -> Result<EncodedColumn<'a>, Error> {
        let (distinct, references) = deduplicate(&self.column.values);
        self.distinct_texts(&distinct, &references)
    }

    /// Same as [`ColumnEncoder::text`] for values that are numbered in the order of first use.
    fn dictionary_as_text(&mut self, words: &[&[u8]], codes: &[u8]) -> Result<EncodedColumn<'a>, Error> {
        let mut references = Vec::with_capacity(codes.len());
        let mut next = 0;
        for code in codes.iter().copied().map(u16::from) {
            references.push(next - code);
            next += u16::from(code == next);
        }
        self.distinct_texts(words, &references)
    }

    fn distinct_texts(&mut self, distinct: &[&[u8]], references: &[u16]) -> Result<EncodedColumn<'a>, Error> {
        let mut head = Vec::new();
        if distinct.len() < self.column.values.len() {
            self.writer.integers(references, &mut head)?;
        }

        let start = self.texts.bytes.len();
        let mut line_feeds = Vec::with_capacity(distinct.len());
        let mut is_used = [false; 256];
        for text in distinct {
            for byte in *text {
                is_used[usize::from(*byte)] = true;
            }
            line_feeds.push(if is_used[usize::from(b'\n')] {
                memchr::memchr_iter(b'\n', text).count() as u32
            } else {
                0
            });
            self.texts.lengths.push(text.len() as u32);
            self.texts.bytes.extend_from_slice(text);
            self.texts.bytes.push(b'\n');
        }

        let mut body = Vec::new();
        self.writer.integers(&line_feeds, &mut body)?;
        self.writer.text(&self.texts.bytes[start..], &mut body)?;

        let used: Vec<u8> = (0..=u8::MAX).filter(|byte| is_used[usize::from(*byte)]).collect();
        let payload = Payload::Texts { count: distinct.len() as u32, alphabet: ByteSet::of(&used) };
        let form = Form { prefix: &[], style: Style::Text, suffix: &[] };
        Ok(EncodedColumn { forms: vec![form], payload, head, body })
    }
}

/// Returns true if distinct values are numbers that are close together.
fn are_dense_numbers(words: &[&[u8]]) -> bool {
    let Some(parsed) = parse(words, Form::of_number, Style::parse_number) else { return false };
    let min = parsed.payloads.iter().copied().min().unwrap_or_default();
    let max = parsed.payloads.iter().copied().max().unwrap_or_default();
    let is_dense = max.abs_diff(min) <= words.len() as u64 * MAX_RANGE_PER_NUMBER;
    is_dense && parsed.forms.len() <= FEW_FORMS && words.len() > FEW_FORMS
}

/// Returns true if one of the first values has hexadecimal digits that are no decimal number.
fn looks_hexadecimal(values: &[&[u8]]) -> bool {
    values.iter().take(SAMPLE_LEN / 4).any(|value| {
        let form = Form::of_hex(value);
        form.payload(value).is_some_and(|digits| digits.iter().any(u8::is_ascii_alphabetic))
    })
}
