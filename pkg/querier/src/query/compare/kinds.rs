//! The messages of a comparison by [kind].
//!
//! Invariant: kinds are made of the shapes of both sides, so a row counts the same lines in each.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use tailwater_logql::ast::{MatchOp, Stage};
use tailwater_logql::pipeline::SHAPE_LABEL;
use tailwater_logql::tally::{MessageTally, Tally};
use tailwater_meaning::kind::{self, Kind};
use tailwater_model::Limits;

use super::condition::label_filter;
use super::count::Sides;
use super::messages::{self, MessageFinding, MessageRanking};
use super::{CompareRequest, Coverage, Span};
use crate::novelty::NewReader;
use crate::query::logs::tenants_of;
use crate::{Error, Querier};

/// The lines of one kind.
#[derive(Clone, Debug, PartialEq)]
pub struct KindFinding {
    /// Their counts. The shape has `<_>` in the places in which theirs differ.
    pub message: MessageFinding,
    /// The number of its shapes.
    pub shapes: usize,
    /// For several shapes, the regular expression that matches them.
    pub pattern: Option<String>,
    /// True if one of its lines in the range passes the stage `new`. `None` if that is unknown.
    pub is_new: Option<bool>,
}

/// The kinds of a comparison. Each goes by the name of its *leader*, the shape with the most lines.
pub(super) struct Kinds<'a> {
    by_leader: HashMap<&'a str, Kind>,
    leaders: HashMap<&'a str, &'a str>,
    new_leaders: Option<HashSet<&'a str>>,
}

impl<'a> Kinds<'a> {
    pub(super) fn new(tallies: &'a Sides<Tally>, new_shapes: Option<&HashSet<Box<str>>>) -> Self {
        let mut lines: BTreeMap<&str, u64> = tallies.baseline.messages.iter().map(|of| (&*of.shape, 0)).collect();
        lines.extend(tallies.range.messages.iter().map(|of| (&*of.shape, of.lines)));
        let shapes: Vec<&str> = lines.keys().copied().collect();

        let mut by_leader = HashMap::new();
        let mut leaders = HashMap::new();
        for kind in kind::group(&shapes) {
            let members = kind.members.iter().map(|index| shapes[*index]);
            let leader = members.clone().max_by_key(|shape| lines[shape]).unwrap_or_default();
            leaders.extend(members.map(|shape| (shape, leader)));
            by_leader.insert(leader, kind);
        }

        let new_leaders = new_shapes.map(|new| new.iter().filter_map(|shape| leaders.get(&**shape).copied()).collect());
        Self { by_leader, leaders, new_leaders }
    }

    /// Ranks the kinds as if each were the message of its leader.
    pub(super) fn rank(
        &self,
        tallies: &Sides<Tally>,
        coverage: &Sides<Coverage>,
        request: &CompareRequest,
    ) -> MessageRanking {
        let merged = Sides { range: self.merge(&tallies.range), baseline: self.merge(&tallies.baseline) };
        let new = self.new_leaders.clone().unwrap_or_default();
        messages::rank(&merged, coverage, request.options.curve, request.limit, &new)
    }

    fn merge(&self, tally: &Tally) -> Tally {
        let mut merged: HashMap<&str, MessageTally> = HashMap::new();
        for message in &tally.messages {
            let leader = self.leaders[&*message.shape];
            merged.entry(leader).or_insert_with(|| MessageTally::new(leader, message.curve.len())).merge(message);
        }

        // A tally forgets rare shapes first, and one kind may have all of them.
        let has_merged = self.by_leader.len() < self.leaders.len();
        let max_missed_lines = if has_merged { tally.other_lines } else { tally.max_missed_lines };
        Tally { fields: Default::default(), messages: merged.into_values().collect(), max_missed_lines, ..*tally }
    }

    /// Turns a finding of [`Kinds::rank`] into that of its whole kind.
    pub(super) fn describe(&self, mut message: MessageFinding) -> KindFinding {
        let Kind { text, members, pattern } = &self.by_leader[message.shape.as_str()];
        let is_new = self.new_leaders.as_ref().map(|new| new.contains(message.shape.as_str()));

        message.shape.clone_from(text);
        if let Some(pattern) = pattern {
            message.stages = vec![Stage::Detect, label_filter(SHAPE_LABEL, MatchOp::Re, pattern)];
        }
        KindFinding { message, shapes: members.len(), pattern: pattern.clone(), is_new }
    }
}

/// Returns the shapes of the lines in the range that pass the stage `new`, if that is asked for and
/// can be told.
pub(super) async fn find_new_shapes(
    querier: &Querier,
    request: &CompareRequest,
    warnings: &mut Vec<String>,
) -> Option<HashSet<Box<str>>> {
    let window = request.new_window?;
    let limits =
        Limits::strictest(request.views.tenants().as_slice().iter().map(|tenant| querier.limits().limits(tenant)));
    // A warning would say for ever that the counts lack lines.
    if [limits.max_query_length, limits.max_query_lookback].iter().any(|limit| !limit.is_zero() && *limit < window) {
        return None;
    }

    let mut doubts = Vec::new();
    match Box::pin(read_new_shapes(querier, request, window, &mut doubts)).await {
        Ok(shapes) if doubts.is_empty() => return Some(shapes),
        Ok(_) => {}
        Err(error) => doubts.push(error.to_string()),
    }
    warnings.push(format!("cannot tell which messages are new: {}", doubts.join("; ")));
    None
}

async fn read_new_shapes(
    querier: &Querier,
    CompareRequest { views, expr, range, .. }: &CompareRequest,
    window: Duration,
    warnings: &mut Vec<String>,
) -> Result<HashSet<Box<str>>, Error> {
    let mut expr = expr.without_context();
    expr.stages.push(Stage::New(window));
    let mut shapes = HashSet::new();
    let Some(query) = querier.compile_new(&expr, views.tenants())? else { return Ok(shapes) };
    let Some((first, last)) = range.first().zip(range.last()) else { return Ok(shapes) };

    for tenant in tenants_of(&expr.selector, views.tenants())?.1 {
        let tenant = querier.feed_tenant(views, &tenant);
        let reader = NewReader { querier, tenant: &tenant, query: &query, as_of: None };
        shapes.extend(reader.new_shapes(Span { start: first.start, end: last.end }).await?.into_value(warnings));
    }
    Ok(shapes)
}
