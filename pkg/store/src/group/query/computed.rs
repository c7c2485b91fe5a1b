//! Columns that a stage computes from other columns, once per distinct combination of their values.

use std::hash::BuildHasher as _;

use hashbrown::{DefaultHashBuilder, HashTable};
use smallvec::SmallVec;
use tailwater_logql::columnar::{Calculator, Computation, ResultCache, Verdict};

use super::apply;
use super::labels::{Printer, Sources};
use crate::Error;
use crate::group::RowNumber;
use crate::group::reader::GroupReader;

/// Most bytes of the computed texts of a task. A template can make a long text of every short
/// value. The rows that would need more are undecided. Tests use few.
const MAX_TEXT_BYTES: usize = if cfg!(test) { 16 << 10 } else { 8 << 20 };

/// One output of a computation, for the rows that had passed until then.
#[derive(Default)]
pub(super) struct ComputedColumn {
    /// The number of each row's text. A group has fewer than 2^16 rows.
    codes: Vec<u16>,
    /// The distinct texts, and the end of each.
    texts: String,
    ends: Vec<usize>,
}

impl ComputedColumn {
    #[inline]
    pub(super) fn code(&self, row: RowNumber) -> usize {
        self.codes[row as usize].into()
    }

    pub(super) fn text_count(&self) -> usize {
        self.ends.len()
    }

    #[inline]
    pub(super) fn text(&self, row: RowNumber) -> &str {
        self.text_of(self.code(row))
    }

    fn text_of(&self, code: usize) -> &str {
        let start = code.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.texts[start..self.ends[code]]
    }
}

#[derive(Default)]
struct ColumnBuilder {
    column: ComputedColumn,
    known: HashTable<u16>,
    hasher: DefaultHashBuilder,
    /// The number of the text of each combination.
    code_of_combination: Vec<u16>,
}

impl ColumnBuilder {
    fn add_combination(&mut self, text: &str) {
        let Self { column, known, hasher, code_of_combination } = self;
        let hash = hasher.hash_one(text);
        let code = match known.find(hash, |code| column.text_of((*code).into()) == text) {
            Some(code) => *code,
            None => {
                let code = column.ends.len() as u16;
                column.texts.push_str(text);
                column.ends.push(column.texts.len());
                known.insert_unique(hash, code, |code| hasher.hash_one(column.text_of((*code).into())));
                code
            }
        };
        code_of_combination.push(code);
    }

    fn finish(mut self, group_rows: usize, rows: &[RowNumber], combinations: &[Option<u16>]) -> ComputedColumn {
        self.column.codes = vec![0; group_rows];
        for (row, combination) in rows.iter().zip(combinations) {
            if let Some(combination) = combination {
                self.column.codes[*row as usize] = self.code_of_combination[usize::from(*combination)];
            }
        }
        self.column
    }
}

/// Returns the outputs of a computation. Moves the rows without a result to `undecided`.
pub(super) fn run(
    reader: &GroupReader<'_>,
    sources: &Sources<'_>,
    computation: &Computation<'_>,
    mut calculator: Calculator<'_>,
    cache: &mut ResultCache,
    rows: &mut Vec<RowNumber>,
    undecided: &mut Vec<RowNumber>,
) -> Result<Vec<ComputedColumn>, Error> {
    let mut builders: Vec<ColumnBuilder> = (0..computation.output_count()).map(|_| ColumnBuilder::default()).collect();
    let earlier_bytes: usize = sources.computed.iter().map(|column| column.texts.len()).sum();
    let mut count = 0;
    let mut line = String::new();
    let mut texts = vec![String::new(); computation.labels.len()];

    let values = computation.labels.iter().map(|label| &label.value).chain([&computation.line]);
    let combinations = Printer::new(reader, sources, values)?.map(rows, |printer, row| {
        if earlier_bytes + builders.iter().map(|builder| builder.column.texts.len()).sum::<usize>() > MAX_TEXT_BYTES {
            return None;
        }

        line.clear();
        printer.print(&computation.line, row, &mut line);
        for (label, text) in computation.labels.iter().zip(&mut texts) {
            text.clear();
            printer.print(&label.value, row, text);
        }
        let labels = computation.labels.iter().zip(&texts).map(|(label, text)| (&*label.name, text.as_str()));
        let labels: SmallVec<_, 4> = labels.collect();

        for (builder, text) in builders.iter_mut().zip(calculator.run(&line, &labels, cache)?) {
            builder.add_combination(text);
        }
        count += 1;
        Some(count - 1)
    });

    let group_rows = reader.info.rows as usize;
    let columns = builders.into_iter().map(|builder| builder.finish(group_rows, rows, &combinations)).collect();
    apply(rows, undecided, |index| if combinations[index].is_some() { Verdict::Pass } else { Verdict::Undecided });
    Ok(columns)
}
