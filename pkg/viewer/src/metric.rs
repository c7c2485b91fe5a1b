//! The series of a metric query. A live view asks again at intervals, which works with any server,
//! and also corrects the steps for which lines arrive late.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tailwater_client::Error;
use tailwater_client::query::pages::Warnings;
use tailwater_explore::Server as _;
use tailwater_explore::grid::{Grid, into_series};
use tailwater_model::LabelSet;
use tailwater_terminal::metric::Curve;

use crate::backend::{Backend, Event, RequestError, Task};
use crate::route::{DEFAULT_SINCE, Route};

const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
const REFRESHES_PER_STEP: u32 = 5;
/// The pause after a query is at least this many times its duration, to spare the server.
const REST_FACTOR: u32 = 4;

/// One answer of the server.
pub(crate) struct Plot {
    pub(crate) grid: Grid,
    /// The series, that with the highest peak first.
    pub(crate) curves: Vec<Curve>,
    /// The first warning. It means that values may be too low.
    pub(crate) warning: Option<String>,
}

pub(crate) struct Metric {
    pub(crate) route: Route,
    pub(crate) query: String,
    pub(crate) plot: Option<Plot>,
    /// The failure of the last request. The plot is then that of an earlier one.
    pub(crate) error: Option<RequestError>,
    pub(crate) is_paused: bool,
    /// The newest answer during a pause.
    waiting: Option<Plot>,
    /// The labels of the large series. Without them, it is the first.
    chosen: Option<LabelSet>,
    pub(crate) task: Task,
}

async fn evaluate(backend: &Backend, query: &str, grid: Grid) -> Result<Plot, Error> {
    let first_warning = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&first_warning);
    let mut warnings = Warnings::new(move |text| {
        slot.lock().get_or_insert_with(|| text.to_owned());
    });

    let result = grid.evaluate(&mut backend.http(), query, &mut warnings).await?;
    let warning = first_warning.lock().take();
    Ok(Plot { grid, curves: Curve::ranked(into_series(result), grid), warning })
}

async fn refresh(backend: Backend, query: String, route: Route) -> Result<Event, Error> {
    loop {
        let began = Instant::now();
        let range = route.range(DEFAULT_SINCE);
        let grid = Grid::fitting(&(range.start..range.end));

        let event = match Box::pin(evaluate(&backend, &query, grid)).await {
            Ok(plot) => Event::Plot(Box::new(plot)),
            Err(error) => Event::Failed(error.into()),
        };
        let is_final = match &event {
            Event::Failed(error) => error.is_invalid,
            _ => route.to.is_some() && backend.import.as_ref().is_none_or(|state| state().is_done),
        };
        if is_final {
            return Ok(event);
        }
        backend.send(event).await;

        let interval = (grid.step / REFRESHES_PER_STEP).clamp(MIN_INTERVAL, MAX_INTERVAL);
        tokio::time::sleep(interval.max(began.elapsed() * REST_FACTOR)).await;
    }
}

impl Metric {
    pub(crate) fn open(backend: &Backend, query: String, route: Route) -> Self {
        let task = backend.spawn(|backend| refresh(backend, query.clone(), route.clone()));
        Self { route, query, plot: None, error: None, is_paused: false, waiting: None, chosen: None, task }
    }

    pub(crate) fn handle(&mut self, event: Event) {
        match event {
            Event::Plot(plot) => {
                let slot = if self.is_paused && self.plot.is_some() { &mut self.waiting } else { &mut self.plot };
                *slot = Some(*plot);
                self.error = None;
            }
            Event::Failed(error) => self.error = Some(error),
            _ => {}
        }
    }

    pub(crate) fn toggle_pause(&mut self) {
        self.is_paused = !self.is_paused && self.route.to.is_none();
        if let Some(plot) = self.waiting.take() {
            self.plot = Some(plot);
        }
    }

    fn curves(&self) -> &[Curve] {
        self.plot.as_ref().map_or(&[], |plot| &plot.curves)
    }

    /// Returns the row of the large series.
    pub(crate) fn cursor(&self) -> usize {
        self.curves().iter().position(|curve| Some(&curve.labels) == self.chosen.as_ref()).unwrap_or(0)
    }

    pub(crate) fn move_cursor(&mut self, rows: isize) {
        let row = self.cursor().saturating_add_signed(rows).min(self.curves().len().saturating_sub(1));
        self.chosen = self.curves().get(row).map(|curve| curve.labels.clone());
    }
}
