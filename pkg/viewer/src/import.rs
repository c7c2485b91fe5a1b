//! The view of a server that the calling command is still filling.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_model::Timestamp;

use crate::route::Route;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The state of the lines that the calling command loads.
pub struct Import {
    /// True if no further line will come.
    pub is_done: bool,
    /// The range of all lines. It is an estimate until the import is done.
    pub range: Range<Timestamp>,
    /// Warnings of the server that the panel already shows.
    pub known_warnings: Vec<String>,
}

/// A function that returns the present state of an import.
pub type ImportState = Arc<dyn Fn() -> Import + Send + Sync>;

/// An import that was not done when the present view was opened.
pub(crate) struct PendingImport {
    state: ImportState,
    /// The route of the first view.
    first: Route,
    polled_at: Instant,
}

impl PendingImport {
    pub(crate) fn of(state: Option<&ImportState>, first: &Route) -> Option<Self> {
        let state = Arc::clone(state?);
        let Import { is_done, range, .. } = state();
        let is_settled = is_done && first.from == Some(range.start) && first.to == Some(range.end);
        (!is_settled).then(|| Self { state, first: first.clone(), polled_at: Instant::now() })
    }

    pub(crate) fn is_done(&self) -> bool {
        (self.state)().is_done
    }

    /// Returns true if it is time to ask for the lines that have been added.
    pub(crate) fn take_poll(&mut self) -> bool {
        let is_due = self.polled_at.elapsed() >= POLL_INTERVAL;
        if is_due {
            self.polled_at = Instant::now();
        }
        is_due
    }

    /// Replaces the estimated range by the true one. A range that the user has chosen stays.
    pub(crate) fn correct(&self, route: &mut Route) {
        if route.from == self.first.from && route.to == self.first.to {
            let range = (self.state)().range;
            route.from = Some(range.start);
            route.to = Some(range.end);
        }
    }
}
