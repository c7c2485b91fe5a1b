//! The argument of the reading commands: LogQL as it is, or a filter of the web page.

use tailwater_filter::language::{self, Kind, Schema, Term};
use tailwater_filter::query_text::QueryKind;
use tailwater_terminal::Screen;
use tailwater_terminal::level::{self, Level};
use tailwater_terminal::lookup::Lookup;
use tailwater_terminal::report::print_warning;

use crate::error::Error;

/// The query for the server, and what it was made of.
pub(crate) struct Selection {
    pub(crate) kind: QueryKind,
    pub(crate) logql: String,
    /// The terms of a filter. LogQL has none.
    pub(crate) terms: Vec<Term>,
}

/// The freedom in the translation of a filter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wording {
    /// The query uses the labels and attributes that the server has at present.
    Fitted,
    /// The query is the same in every run, whatever streams there are. A resume token needs that.
    Stable,
}

impl Selection {
    /// Translates a filter. LogQL needs no request.
    pub(crate) async fn of(text: &str, lookup: &mut Lookup, wording: Wording) -> Result<Self, Error> {
        let kind = QueryKind::of(text);
        if kind != QueryKind::Filter {
            return Ok(Self { kind, logql: text.to_owned(), terms: Vec::new() });
        }
        Self::of_filter(text, lookup, wording).await
    }

    /// Like [`Self::of`], for a command that needs lines. Without a text, it selects all.
    pub(crate) async fn of_lines(text: Option<&str>, lookup: &mut Lookup) -> Result<Self, Error> {
        let Some(text) = text else { return Self::of_filter("", lookup, Wording::Fitted).await };

        let selection = Self::of(text, lookup, Wording::Fitted).await?;
        if let Err(reason) = tailwater_filter::query_text::check_log_query(&selection.logql)
            && selection.kind == QueryKind::Metric
        {
            return Err(Error::Usage(format!(
                "{reason}\n  write a filter such as 'app=web level>=warn', or a log query such as '{{app=\"web\"}}'"
            )));
        }
        Ok(selection)
    }

    async fn of_filter(text: &str, lookup: &mut Lookup, wording: Wording) -> Result<Self, Error> {
        let mut schema = lookup.schema().await?;
        let terms = language::parse(&language::without_colons(text, &schema.labels));
        if wording == Wording::Stable {
            schema = Schema::new(vec![schema.service]);
        } else {
            schema.attributes = lookup.searched_attributes(&terms, &schema).await?;
        }

        let schema = lookup.make_thorough(schema, &terms).await?;
        if let Some(note) = schema.note() {
            print_warning(Screen::detect(false), note);
        }
        Ok(Self { kind: QueryKind::Filter, logql: language::to_logql(&terms, &schema), terms })
    }

    /// Keeps a level and the worse ones.
    pub(crate) fn keep_level(&mut self, lowest: Option<Level>) -> Result<(), Error> {
        if lowest.is_some() && self.kind == QueryKind::Metric {
            return Err(Error::Usage("--level needs a log query, such as '{service_name=~\".+\"}'".to_owned()));
        }

        if let Some(stage) = lowest.and_then(level::filter_stage) {
            self.logql = format!("{}\n{stage}", self.logql);
        }
        Ok(())
    }

    /// Adds this number of lines before and after each match.
    pub(crate) fn add_context(&mut self, lines: Option<u16>) -> Result<(), Error> {
        let Some(lines) = lines else { return Ok(()) };
        if self.kind == QueryKind::Metric {
            return Err(Error::Usage("--context needs a log query, such as '{app=\"web\"} |= \"error\"'".to_owned()));
        }

        self.logql = format!("{}\n| context {lines}", self.logql);
        Ok(())
    }

    /// Returns true if the user has written none of the query's parsers, so their labels are noise.
    pub(crate) fn hides_parsed_labels(&self) -> bool {
        self.kind == QueryKind::Filter && self.terms.iter().all(|term| term.value_of(Kind::Logql).is_none())
    }
}
