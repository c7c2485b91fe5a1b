//! Turns the entries of one job into bodies for one server: one series of them for each tenant.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use tailwater_model::Labels;
use tailwater_wire::push::RequestBuilder;

use super::Route;
use crate::Body;
use crate::pipeline::{Record, TENANT_LABEL};

const MAX_RECENT: usize = 8;

#[derive(Default)]
struct Request {
    tenant: Option<Arc<str>>,
    builder: RequestBuilder,
    lines: u64,
    bytes: usize,
}

/// The request and the stream in it that a label set goes to.
type Place = (usize, usize);

pub(super) struct Encoder {
    route: Route,
    /// The value of `job` for entries without any label, which servers would refuse.
    job: Box<str>,
    requests: Vec<Request>,
    places: HashMap<Labels, Place, RandomState>,
    /// The streams of the last lines, which spare the next one the map.
    recent: Vec<(Labels, Place)>,
    bodies: Vec<Body>,
    /// Lines that were too large for any push.
    pub(super) oversized: u64,
}

impl Encoder {
    pub(super) fn new(route: Route, job: &str) -> Self {
        let (requests, places, recent, bodies) = Default::default();
        Self { route, job: job.into(), requests, places, recent, bodies, oversized: 0 }
    }

    #[inline]
    pub(super) fn add(&mut self, record: &Record, labels: &Labels) {
        let metadata = record.metadata();
        let bytes = record.line.len() + metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        let mut place = self.place(labels);
        if self.requests[place.0].lines > 0 && self.requests[place.0].bytes + bytes > self.route.batch_bytes {
            self.finish_request(place.0);
            place = self.place(labels);
        }
        let request = &mut self.requests[place.0];
        request.builder.add_entry(place.1, record.time, record.line(), &metadata);
        (request.lines, request.bytes) = (request.lines + 1, request.bytes + bytes);
    }

    fn place(&mut self, labels: &Labels) -> Place {
        if let Some((_, place)) = self.recent.iter().find(|(known, _)| known.ptr_eq(labels)) {
            return *place;
        }
        let place = self.places.get(labels).copied().unwrap_or_else(|| {
            let tenant = labels.get(TENANT_LABEL);
            let index = self.requests.iter().position(|request| request.tenant.as_deref() == tenant);
            let index = index.unwrap_or_else(|| {
                self.requests.push(Request { tenant: tenant.map(Arc::from), ..Request::default() });
                self.requests.len() - 1
            });
            let place = (
                index,
                self.requests[index].builder.add_stream(&self.route.sent_labels(labels, &self.job).to_string()),
            );
            self.places.insert(labels.clone(), place);
            place
        });
        self.recent.truncate(MAX_RECENT - 1);
        self.recent.insert(0, (labels.clone(), place));
        place
    }

    fn finish_request(&mut self, index: usize) {
        self.places.retain(|_, place| place.0 != index);
        self.recent.clear();
        let request = &mut self.requests[index];
        let (lines, tenant) = (std::mem::take(&mut request.lines), request.tenant.clone());
        request.bytes = 0;
        match request.builder.finish() {
            Ok(_) if lines == 0 => {}
            Ok(bytes) => self.bodies.push(Body { bytes: Bytes::copy_from_slice(bytes), lines, tenant }),
            Err(_) => self.oversized += lines,
        }
    }

    /// The bodies with all entries since the last call.
    pub(super) fn finish(&mut self) -> Vec<Body> {
        self.places.clear();
        (0..self.requests.len()).for_each(|index| self.finish_request(index));
        // Most jobs have one tenant, whose buffers are used again.
        self.requests.truncate(1);
        std::mem::take(&mut self.bodies)
    }
}

impl Route {
    /// The labels of an entry as they are sent.
    pub fn sent_labels(&self, labels: &Labels, job: &str) -> Labels {
        let all = self.labels.iter().chain(labels.iter()).filter(|(name, _)| !name.starts_with("__"));
        let mut all: BTreeMap<_, _> = all.collect();
        all.extend(all.is_empty().then_some(("job", job)));
        Labels::from_pairs(all.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}
