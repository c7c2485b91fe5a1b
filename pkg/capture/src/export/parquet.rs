//! A Parquet writer for the one schema of exports (docs/adr/0021-captures.md). Numbers of fields
//! and constants are those of `parquet.thrift`.
//!
//! A row group has one zstd page per column. Names and values of labels have dictionaries.

use std::io::{self, Write};

use hashbrown::HashMap;
use tailwater_model::Labels;
use zstd::bulk::Compressor;

use super::thrift::{Struct, write_varint};
use crate::format::entry::{ByStream, Entry};

const MAGIC: &[u8] = b"PAR1";
const MAX_GROUP_ROWS: usize = 128 << 10;
const MAX_GROUP_BYTES: usize = 24 << 20;
const ZSTD_LEVEL: i32 = 1;

const INT64: usize = 2;
const BYTE_ARRAY: usize = 6;
const REQUIRED: usize = 0;
const REPEATED: usize = 2;
const PLAIN: usize = 0;
const RLE: usize = 3;
const RLE_DICTIONARY: usize = 8;
const ZSTD: usize = 6;
const DATA_PAGE: usize = 0;
const DICTIONARY_PAGE: usize = 2;

fn write_text(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(&(text.len() as u32).to_le_bytes());
    out.extend_from_slice(text.as_bytes());
}

#[derive(Default)]
struct Dictionary {
    ids: HashMap<String, u32>,
    page: Vec<u8>,
    /// One per pair of labels.
    values: Vec<u32>,
}

impl Dictionary {
    fn id(&mut self, text: &str) -> u32 {
        let next = self.ids.len() as u32;
        *self.ids.entry_ref(text).or_insert_with(|| {
            write_text(&mut self.page, text);
            next
        })
    }

    /// Appends the values as one bit-packed run of whole bytes, which zstd compresses well.
    fn write_values(&self, out: &mut Vec<u8>) {
        let width = (self.ids.len().max(1).ilog2() as usize / 8 + 1).min(4);
        let groups = self.values.len().div_ceil(8);
        out.push(width as u8 * 8);
        write_varint(out, (groups as u64) << 1 | 1);

        let end = out.len() + groups * 8 * width;
        if width == 1 {
            out.extend(self.values.iter().map(|id| *id as u8));
        } else {
            for id in &self.values {
                out.extend_from_slice(&id.to_le_bytes()[..width]);
            }
        }
        out.resize(end, 0);
    }
}

/// Appends levels of one bit, as one bit-packed run with its length.
fn write_levels(out: &mut Vec<u8>, levels: &[u8]) {
    let mut run = Vec::new();
    write_varint(&mut run, (levels.len().div_ceil(8) as u64) << 1 | 1);
    run.extend(levels.chunks(8).map(|group| group.iter().rev().fold(0, |bits, level| bits << 1 | level)));

    out.extend_from_slice(&(run.len() as u32).to_le_bytes());
    out.extend(run);
}

#[derive(Default)]
struct RowGroup {
    times: Vec<i64>,
    lines: Vec<u8>,
    /// Names and values.
    columns: [Dictionary; 2],
    /// 0 for the first pair of a row.
    repetition: Vec<u8>,
    /// 0 for a row without pairs.
    definition: Vec<u8>,
    streams: ByStream<[Vec<u32>; 2]>,
}

impl RowGroup {
    fn add(&mut self, entry: &Entry<'_>) {
        self.times.push(entry.time.nanos);
        write_text(&mut self.lines, entry.line);

        let [names, values] = &mut self.columns;
        let mut ids_of = |labels: &Labels| {
            let (names, values) = labels.iter().map(|(name, value)| (names.id(name), values.id(value))).unzip();
            [names, values]
        };
        let own = (!entry.meta.is_empty()).then(|| ids_of(&super::with_meta(entry)));
        let ids = match &own {
            Some(ids) => ids,
            None => self.streams.cached(entry.stream, || ids_of(&entry.stream.labels)),
        };
        for (column, ids) in self.columns.iter_mut().zip(ids) {
            column.values.extend_from_slice(ids);
        }

        self.repetition.push(0);
        self.definition.push(u8::from(!ids[0].is_empty()));
        let levels = self.repetition.len() + ids[0].len().saturating_sub(1);
        self.repetition.resize(levels, 1);
        self.definition.resize(levels, 1);
    }

    fn is_full(&self) -> bool {
        let dictionaries = self.columns[0].page.len() + self.columns[1].page.len();
        self.times.len() >= MAX_GROUP_ROWS
            || self.lines.len() + dictionaries * 4 + self.repetition.len() * 10 >= MAX_GROUP_BYTES
    }
}

/// The content of a column's data page.
#[derive(Clone, Copy)]
struct Values<'a> {
    count: usize,
    encoded: &'a [u8],
}

pub(super) struct ParquetWriter<'a> {
    out: &'a mut dyn Write,
    position: u64,
    compressor: Compressor<'static>,
    group: RowGroup,
    groups: Vec<Struct>,
    rows: u64,
    /// The uncompressed size of the current row group.
    uncompressed_bytes: u64,
}

impl<'a> ParquetWriter<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> io::Result<Self> {
        out.write_all(MAGIC)?;

        Ok(Self {
            out,
            position: MAGIC.len() as u64,
            compressor: Compressor::new(ZSTD_LEVEL)?,
            group: RowGroup::default(),
            groups: Vec::new(),
            rows: 0,
            uncompressed_bytes: 0,
        })
    }

    pub(super) fn add(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        self.group.add(entry);
        if self.group.is_full() { self.write_group() } else { Ok(()) }
    }

    fn write_page(&mut self, kind: usize, about: &Struct, content: &[u8]) -> io::Result<()> {
        let compressed = self.compressor.compress(content)?;

        let mut header = Vec::new();
        let sizes = Struct::default().i32(1, kind).i32(2, content.len()).i32(3, compressed.len());
        sizes.nested(if kind == DATA_PAGE { 5 } else { 7 }, about).write(&mut header);

        self.position += (header.len() + compressed.len()) as u64;
        self.uncompressed_bytes += (header.len() + content.len()) as u64;
        self.out.write_all(&header)?;
        self.out.write_all(&compressed)
    }

    /// Writes a column, and returns its entry for the footer.
    fn write_column(
        &mut self,
        path: &[&str],
        values: Values<'_>,
        dictionary: Option<&Dictionary>,
        time_statistics: Option<Struct>,
    ) -> io::Result<Struct> {
        let start = self.position;
        let uncompressed = self.uncompressed_bytes;
        if let Some(dictionary) = dictionary {
            let header = Struct::default().i32(1, dictionary.ids.len()).i32(2, PLAIN);
            self.write_page(DICTIONARY_PAGE, &header, &dictionary.page)?;
        }

        let data_start = self.position;
        let encoding = if dictionary.is_some() { RLE_DICTIONARY } else { PLAIN };
        let header = Struct::default().i32(1, values.count).i32(2, encoding).i32(3, RLE).i32(4, RLE);
        self.write_page(DATA_PAGE, &header, values.encoded)?;

        let encodings: &[usize] = if dictionary.is_some() { &[PLAIN, RLE, RLE_DICTIONARY] } else { &[PLAIN, RLE] };
        let mut about = Struct::default()
            .i32(1, if time_statistics.is_some() { INT64 } else { BYTE_ARRAY })
            .i32_list(2, encodings)
            .text_list(3, path)
            .i32(4, ZSTD)
            .i64(5, values.count as u64)
            .i64(6, self.uncompressed_bytes - uncompressed)
            .i64(7, self.position - start)
            .i64(9, data_start);
        if dictionary.is_some() {
            about = about.i64(11, start);
        }
        if let Some(statistics) = time_statistics {
            about = about.nested(12, &statistics);
        }
        Ok(Struct::default().i64(2, 0).nested(3, &about))
    }

    fn write_group(&mut self) -> io::Result<()> {
        let group = std::mem::take(&mut self.group);
        let rows = group.times.len();
        let Some(min) = group.times.iter().min() else { return Ok(()) };
        let max = group.times.iter().max().unwrap_or(min);

        let statistics = Struct::default().i64(3, 0).binary(5, &max.to_le_bytes()).binary(6, &min.to_le_bytes());
        let times: Vec<_> = group.times.iter().flat_map(|time| time.to_le_bytes()).collect();
        let times = Values { count: rows, encoded: &times };
        let mut columns = vec![self.write_column(&["ts"], times, None, Some(statistics))?];

        let mut levels = Vec::new();
        write_levels(&mut levels, &group.repetition);
        write_levels(&mut levels, &group.definition);
        for (name, dictionary) in ["key", "value"].into_iter().zip(&group.columns) {
            let mut content = levels.clone();
            let has_values = !dictionary.values.is_empty();
            if has_values {
                dictionary.write_values(&mut content);
            }

            let path = ["labels", "key_value", name];
            let values = Values { count: group.repetition.len(), encoded: &content };
            columns.push(self.write_column(&path, values, has_values.then_some(dictionary), None)?);
        }

        let lines = Values { count: rows, encoded: &group.lines };
        columns.push(self.write_column(&["msg"], lines, None, None)?);

        let bytes = std::mem::take(&mut self.uncompressed_bytes);
        self.groups.push(Struct::default().struct_list(1, &columns).i64(2, bytes).i64(3, rows as u64));
        self.rows += rows as u64;
        Ok(())
    }

    /// Writes the footer. Returns the number of rows.
    pub(super) fn finish(mut self) -> io::Result<u64> {
        self.write_group()?;

        let empty = Struct::default;
        let variant = |id| empty().nested(id, &empty());
        let text = |name: &str| {
            empty().i32(1, BYTE_ARRAY).i32(3, REQUIRED).binary(4, name.as_bytes()).i32(6, 0).nested(10, &variant(1))
        };
        let nanoseconds_in_utc = empty().nested(8, &empty().set(1).nested(2, &variant(3)));
        let schema = [
            empty().binary(4, b"entry").i32(5, 3),
            empty().i32(1, INT64).i32(3, REQUIRED).binary(4, b"ts").nested(10, &nanoseconds_in_utc),
            empty().i32(3, REQUIRED).binary(4, b"labels").i32(5, 1).i32(6, 1).nested(10, &variant(2)),
            empty().i32(3, REPEATED).binary(4, b"key_value").i32(5, 2),
            text("key"),
            text("value"),
            text("msg"),
        ];

        let mut footer = Vec::new();
        let file = empty().i32(1, 2).struct_list(2, &schema).i64(3, self.rows).struct_list(4, &self.groups);
        let creator = concat!("tailwater version ", env!("CARGO_PKG_VERSION"));
        file.binary(6, creator.as_bytes()).struct_list(7, &[1; 4].map(variant)).write(&mut footer);
        footer.extend((footer.len() as u32).to_le_bytes());
        self.out.write_all(&[&footer, MAGIC].concat())?;
        Ok(self.rows)
    }
}
