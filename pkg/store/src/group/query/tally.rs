//! [Tallies](tailwater_logql::tally) of rows, counted on the columns.
//!
//! Invariant: every count that the tally calls exact is the one that the pipeline gives. Of a field
//! that has too many values already, only some rows are printed, to estimate its frequent values.

use std::ops::Range;

use smallvec::SmallVec;
use tailwater_logql::columnar::{DurationPlan, LabelValue, RecordPlan, SamplePlan, StatementPlan};
use tailwater_logql::tally::{self, Counter, FieldCounter, Quantity, Statement, Unit};
use tailwater_meaning::{Level, duration, level};
use tailwater_model::{SERVICE_LABEL, Timestamp};

use super::labels::{MAX_EXACT, Printer, Source, Sources, plain_column, sources_of};
use super::series::split_by_stream;
use crate::Error;
use crate::group::RowNumber;
use crate::group::form::{Form, POWERS_OF_TEN, Style};
use crate::group::header::Payload;
use crate::group::reader::GroupReader;

/// Number of rows from which frequent values are estimated.
const SAMPLE_ROWS: usize = 64;

/// Fewest rows that are not all printed. Tests use few.
const MIN_ESTIMATED_ROWS: usize = if cfg!(test) { 8 } else { 4 * SAMPLE_ROWS };

/// Rows of one plan.
#[derive(Clone, Copy)]
struct Rows<'a, 'r> {
    reader: &'a GroupReader<'r>,
    sources: &'a Sources<'a>,
    /// In ascending order.
    numbers: &'a [RowNumber],
}

/// Adds rows that have passed the query to a tally.
pub(super) fn count(
    reader: &GroupReader<'_>,
    sources: &Sources<'_>,
    plan: &SamplePlan<'_>,
    numbers: &[RowNumber],
    counter: &mut Counter,
) -> Result<(), Error> {
    let rows = Rows { reader, sources, numbers };
    counter.begin_lines(numbers.len() as u64);

    if counter.options().fields {
        let streams = split_by_stream(reader, numbers)?;
        for label in &plan.series {
            if let Some(mut field) = counter.field(&label.name) {
                rows.count_field(&label.value, &streams, &mut field)?;
            }
        }
    }

    let Some(statement) = &plan.statement else { return Ok(()) };
    let level = plan.series.iter().find(|label| &*label.name == level::LABEL);
    let statements = rows.count_statements(statement, level.map(|label| &label.value), counter)?;

    if counter.options().sightings.is_some() {
        let service = plan.series.iter().find(|label| &*label.name == SERVICE_LABEL);
        rows.add_sightings(&statements, service.map(|label| &label.value), counter)?;
    }
    Ok(())
}

impl Rows<'_, '_> {
    /// `streams` has the rows of each stream.
    fn count_field(
        self,
        value: &LabelValue,
        streams: &[&[RowNumber]],
        field: &mut FieldCounter<'_>,
    ) -> Result<(), Error> {
        if sources_of(value, self.sources).all(|source| matches!(source, Source::StreamLabel(_))) {
            let mut printer = Printer::new(self.reader, self.sources, [value])?;
            let mut text = String::new();
            for rows in streams {
                text.clear();
                printer.print(value, rows[0], &mut text);
                field.add(&text, rows.len() as u64);
            }
            return Ok(());
        }

        if !field.is_exact()
            && self.numbers.len() >= MIN_ESTIMATED_ROWS
            && let Some(column) = plain_column(self.reader, self.sources, value)
            && self.estimate_values(column, value, field)?
        {
            return Ok(());
        }
        self.count_values(value, field)
    }

    fn count_values(self, value: &LabelValue, field: &mut FieldCounter<'_>) -> Result<(), Error> {
        let mut texts = String::new();
        let mut distinct: Vec<Range<usize>> = Vec::new();
        let of_rows = Printer::new(self.reader, self.sources, [value])?.map(self.numbers, |printer, row| {
            let start = texts.len();
            printer.print(value, row, &mut texts);
            distinct.push(start..texts.len());
            distinct.len() as u32 - 1
        });

        let mut counts = vec![0_u32; distinct.len()];
        for index in of_rows {
            counts[index as usize] += 1;
        }
        for (text, lines) in distinct.into_iter().zip(counts) {
            field.add(&texts[text], lines.into());
        }
        Ok(())
    }

    /// Counts the lines and quantities of a column, and estimates its frequent values. Returns
    /// false, with nothing counted, if the values must be printed for that.
    fn estimate_values(self, column: u32, value: &LabelValue, field: &mut FieldCounter<'_>) -> Result<bool, Error> {
        let info = self.reader.header.column(column);
        let forms: Vec<Form<'_>> = self.reader.header.forms(info).collect();
        if info.payload == Payload::None || info.payload.has_few_texts(info.len) {
            return Ok(false);
        }

        let scales: Option<Vec<Scale>> = match info.payload {
            Payload::Numbers { max: ..MAX_EXACT, .. } => forms.iter().map(Scale::of).collect(),
            _ => None,
        };
        // Times neither repeat often nor are quantities, and take long to decode.
        let is_time = forms.iter().all(|form| matches!(form.style, Style::Clock { .. }));
        let sample = if is_time { Vec::new() } else { self.sample(value)? };
        if scales.is_none() && sample.iter().any(|text| Quantity::parse(text).is_some()) {
            return Ok(false);
        }

        let mut empty = 0;
        if forms.iter().any(|form| form.style == Style::Text || *form == Form::literal(b"")) {
            let values = self.reader.column(column)?;
            let index = self.reader.index(column)?;
            empty = self.numbers.iter().filter(|row| values.is_empty(index.of(**row))).count();
        }
        field.add_lines((self.numbers.len() - empty) as u64);

        match scales {
            Some(scales) => self.count_quantities(column, &scales, field)?,
            None => field.skip_quantities(),
        }
        for equal in sample.chunk_by(|a, b| a == b).filter(|equal| equal.len() > 1 && !equal[0].is_empty()) {
            field.add_value(&equal[0], (equal.len() * self.numbers.len() / sample.len()) as u64);
        }
        Ok(true)
    }

    /// Returns the values of evenly spread rows, sorted.
    fn sample(self, value: &LabelValue) -> Result<Vec<String>, Error> {
        let mut printer = Printer::new(self.reader, self.sources, [value])?;
        let print = |row: &RowNumber| {
            let mut text = String::new();
            printer.print(value, *row, &mut text);
            text
        };

        let mut sample: Vec<String> =
            self.numbers.iter().step_by(self.numbers.len().div_ceil(SAMPLE_ROWS)).map(print).collect();
        sample.sort_unstable();
        Ok(sample)
    }

    fn count_quantities(self, column: u32, scales: &[Scale], field: &mut FieldCounter<'_>) -> Result<(), Error> {
        for unit in Unit::ALL.into_iter().filter(|unit| scales.iter().any(|scale| scale.unit() == Some(*unit))) {
            let values = self.reader.column(column)?;
            let index = self.reader.index(column)?;
            let histogram = field.histogram(unit);

            for value in self.numbers.iter().map(|row| index.of(*row)) {
                match scales[values.code(value)] {
                    Scale::Literal(quantity) if quantity.unit == unit => histogram.add(quantity.value, 1),
                    Scale::Decimal { one, divisor } if one.unit == unit => {
                        histogram.add(values.number(value) as f64 * one.value / divisor, 1);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn count_statements(
        self,
        plan: &StatementPlan,
        level: Option<&LabelValue>,
        counter: &mut Counter,
    ) -> Result<Vec<Option<Statement>>, Error> {
        let mut statements = match &plan.record {
            Some(record) => self.read_records(record, counter)?,
            None => vec![None; self.numbers.len()],
        };
        if let Some(duration) =
            plan.record.as_ref().and_then(|record| record.duration.as_ref()).filter(|_plan| counter.options().fields)
        {
            self.read_durations(duration, &mut statements)?;
        }
        self.read_lines(&mut statements, counter)?;

        let levels = self.levels(level)?;
        let times = self.reader.times()?;
        for ((row, statement), level) in self.numbers.iter().zip(statements.iter().copied()).zip(levels) {
            if let Some(statement) = statement {
                counter.add_statement(statement, Timestamp(times[*row as usize]), level, plan.request_fields);
            }
        }
        Ok(statements)
    }

    fn add_sightings(
        self,
        statements: &[Option<Statement>],
        service: Option<&LabelValue>,
        counter: &mut Counter,
    ) -> Result<(), Error> {
        let times = self.reader.times()?;
        let mut printer = Printer::new(self.reader, self.sources, service)?;
        let mut name = String::new();
        for (row, statement) in self.numbers.iter().zip(statements) {
            name.clear();
            if let Some(service) = service {
                printer.print(service, *row, &mut name);
            }
            if let Some(statement) = statement {
                counter.add_sighting(*statement, &name, Timestamp(times[*row as usize]));
            }
        }
        Ok(())
    }

    fn read_records(self, plan: &RecordPlan, counter: &mut Counter) -> Result<Vec<Option<Statement>>, Error> {
        let values = plan.metadata.iter().map(|pair| &pair.value).chain([&plan.line]);
        let mut line = String::new();
        let mut texts = vec![String::new(); plan.metadata.len()];

        Ok(Printer::new(self.reader, self.sources, values)?.map(self.numbers, |printer, row| {
            line.clear();
            printer.print(&plan.line, row, &mut line);
            for (pair, text) in plan.metadata.iter().zip(&mut texts) {
                text.clear();
                printer.print(&pair.value, row, text);
            }

            let metadata = plan.metadata.iter().zip(&texts).map(|(pair, text)| (&*pair.name, text.as_str()));
            counter.read_record(&line, &metadata.collect::<SmallVec<_, 4>>())
        }))
    }

    fn read_durations(self, plan: &DurationPlan, statements: &mut [Option<Statement>]) -> Result<(), Error> {
        let (DurationPlan::Field(value, _) | DurationPlan::Line(value)) = plan;
        let mut text = String::new();
        let durations = Printer::new(self.reader, self.sources, [value])?.map(self.numbers, |printer, row| {
            text.clear();
            printer.print(value, row, &mut text);
            match plan {
                DurationPlan::Field(_, unit) => duration::of_value(text.as_bytes(), *unit),
                DurationPlan::Line(_) => duration::find_in(text.as_bytes()),
            }
        });

        for (statement, duration) in statements.iter_mut().zip(durations) {
            if let Some(statement) = statement {
                statement.duration = duration.or(statement.duration);
            }
        }
        Ok(())
    }

    /// Reads the rows that have no statement yet. Only metadata with a role is printed.
    fn read_lines(self, statements: &mut [Option<Statement>], counter: &mut Counter) -> Result<(), Error> {
        if statements.iter().all(Option::is_some) {
            return Ok(());
        }

        let reader = self.reader;
        let header = reader.header;
        let shapes = reader.shapes()?;
        let mut has_role = vec![None; header.pieces.len()];
        let mut line = Vec::new();
        let mut values = Vec::new();
        let mut pairs = Vec::new();

        for (row, statement) in self.numbers.iter().zip(statements).filter(|(_, statement)| statement.is_none()) {
            let shape = &header.shapes[usize::from(shapes[*row as usize])];
            line.clear();
            reader.print_line(shape, *row, &mut line)?;

            values.clear();
            pairs.clear();
            for number in header.metadata_piece_numbers(shape) {
                let piece = &header.pieces[*number as usize];
                if *has_role[*number as usize].get_or_insert_with(|| tally::reads_metadata(header.name(piece))) {
                    let start = values.len();
                    reader.column(piece.column)?.write(reader.index(piece.column)?.of(*row), &mut values);
                    pairs.push((header.name(piece), start..values.len()));
                }
            }

            let metadata =
                pairs.iter().map(|(name, span)| (*name, str::from_utf8(&values[span.clone()]).unwrap_or_default()));
            *statement = Some(counter.read_line(&line, &metadata.collect::<SmallVec<_, 4>>()));
        }
        Ok(())
    }

    fn levels(self, value: Option<&LabelValue>) -> Result<Vec<Level>, Error> {
        let Some(value) = value else { return Ok(vec![Level::Unknown; self.numbers.len()]) };

        let mut text = String::new();
        Ok(Printer::new(self.reader, self.sources, [value])?.map(self.numbers, |printer, row| {
            text.clear();
            printer.print(value, row, &mut text);
            Level::of_detected(&text)
        }))
    }
}

/// The way from the values of a form to their quantities.
#[derive(Clone, Copy)]
enum Scale {
    /// The values are no quantities.
    Text,
    Literal(Quantity),
    /// A value is its number times `one`, divided by `divisor`.
    Decimal {
        one: Quantity,
        divisor: f64,
    },
}

impl Scale {
    /// Returns `None` for a form with further digits, such as that of `1m2.5s`.
    fn of(form: &Form<'_>) -> Option<Self> {
        let parse =
            |payload: &[u8]| Quantity::parse(&String::from_utf8_lossy(&[form.prefix, payload, form.suffix].concat()));
        match form.style {
            Style::Literal => Some(parse(b"").map_or(Self::Text, Self::Literal)),
            Style::Decimal { scale, .. } => {
                let has_digits = form.prefix.iter().chain(form.suffix).any(u8::is_ascii_digit);
                match parse(if scale == 0 { b"1" } else { b"1.0" }) {
                    None => Some(Self::Text),
                    Some(_) if has_digits || form.prefix.ends_with(b".") => None,
                    Some(one) => Some(Self::Decimal { one, divisor: POWERS_OF_TEN[usize::from(scale)] as f64 }),
                }
            }
            _ => Some(Self::Text),
        }
    }

    fn unit(self) -> Option<Unit> {
        match self {
            Self::Text => None,
            Self::Literal(quantity) | Self::Decimal { one: quantity, .. } => Some(quantity.unit),
        }
    }
}
