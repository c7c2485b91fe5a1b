//! `| detect`: sets labels to what a line means, whatever its format.
//!
//! Invariants: the stage sets no error, and no label that the line has already. It computes only
//! the labels that a metric query uses.

use tailwater_meaning::{Reading, Request, duration, id};

use super::labels::LineLabels;
use super::names::NameId;

/// The label with the [route](Request::route) of a request.
pub const ROUTE_LABEL: &str = "detected_route";

/// The label with the message of a line.
pub const SHAPE_LABEL: &str = "detected_shape";

/// The label with the duration that a line reports, in seconds.
pub const DURATION_LABEL: &str = "detected_duration";

/// The numbers of the labels that the stage sets.
#[derive(Debug)]
pub(crate) struct Detect {
    message: NameId,
    error: NameId,
    shape: NameId,
    id: NameId,
    method: NameId,
    path: NameId,
    status: NameId,
    route: NameId,
    duration: Option<NameId>,
}

impl Detect {
    pub(crate) fn new(mut intern: impl FnMut(&str) -> NameId) -> Self {
        Self {
            message: intern("detected_message"),
            error: intern("detected_error"),
            shape: intern(SHAPE_LABEL),
            id: intern("detected_id"),
            method: intern("method"),
            path: intern("path"),
            status: intern("status"),
            route: intern(ROUTE_LABEL),
            duration: None,
        }
    }

    pub(crate) fn with_duration(mut intern: impl FnMut(&str) -> NameId) -> Self {
        Self { duration: Some(intern(DURATION_LABEL)), ..Self::new(intern) }
    }

    pub(crate) fn run(&self, line: &[u8], metadata: &[(&str, &str)], labels: &mut LineLabels) {
        let wants_any = |names: &[NameId]| names.iter().any(|name| is_wanted(*name, labels));
        let wants_request = wants_any(&[self.method, self.path, self.status, self.route]);

        let request = if wants_any(&[self.message, self.error, self.shape]) {
            let reading = Reading::of(line, metadata);
            set(self.message, &reading.message, labels);
            set(self.error, reading.error.as_deref().unwrap_or_default(), labels);
            if is_wanted(self.shape, labels) {
                set(self.shape, &reading.shape(), labels);
            }
            reading.request
        } else if wants_request {
            Request::find(line)
        } else {
            None
        };

        if let Some(request) = request {
            set(self.method, &request.method, labels);
            set(self.path, &request.path, labels);
            set(self.status, &request.status.to_string(), labels);
            if is_wanted(self.route, labels) {
                set(self.route, &request.route(), labels);
            }
        }
        if is_wanted(self.id, labels)
            && let Some(id) = id::of_entry(line, metadata)
        {
            set(self.id, &id, labels);
        }
        if let Some(name) = self.duration.filter(|name| is_wanted(*name, labels))
            && let Some(found) = duration::find_in(line)
        {
            set(name, &duration::to_seconds(found), labels);
        }
    }
}

fn is_wanted(name: NameId, labels: &LineLabels) -> bool {
    labels.projects(name) && !labels.is_taken(name) && !labels.is_extracted(name)
}

fn set(name: NameId, value: &str, labels: &mut LineLabels) {
    if !value.is_empty() && is_wanted(name, labels) {
        labels.set(name, value);
    }
}
