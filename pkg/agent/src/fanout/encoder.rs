//! Turns the entries of one job into bodies for one server: one series of them for each tenant.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use foldhash::fast::RandomState;
use tailwater_client::push::{Body, BodyBuilder};
use tailwater_model::Labels;

use crate::pipeline::{Record, TENANT_LABEL};

const MAX_RECENT: usize = 8;

/// The form in which entries go to a server.
#[derive(Clone, Debug)]
pub struct Route {
    /// Labels for entries that lack them.
    pub labels: Labels,
    /// Most bytes of lines and metadata in a push.
    pub batch_bytes: usize,
}

impl Route {
    /// The labels of an entry as they are sent.
    pub fn sent_labels(&self, labels: &Labels, job: &str) -> Labels {
        let public = self.labels.iter().chain(labels.iter()).filter(|(name, _)| !name.starts_with("__"));
        let mut sent: BTreeMap<_, _> = public.collect();
        if sent.is_empty() {
            sent.insert("job", job);
        }

        Labels::from_pairs(sent.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

#[derive(Default)]
struct Request {
    tenant: Option<Arc<str>>,
    builder: BodyBuilder,
    bytes: usize,
}

/// The request and the stream in it that a label set goes to.
#[derive(Clone, Copy)]
struct Place {
    request: usize,
    stream: usize,
}

pub(super) struct Encoder {
    route: Route,
    /// The value of `job` for entries without any label, which servers would refuse.
    job: Box<str>,
    requests: Vec<Request>,
    places: HashMap<Labels, Place, RandomState>,
    /// The streams of the last lines, which spare the next one the map.
    recent: Vec<(Labels, Place)>,
    bodies: Vec<Body>,
    oversized: u64,
}

impl Encoder {
    pub(super) fn new(route: Route, job: &str) -> Self {
        Self {
            route,
            job: job.into(),
            requests: Vec::new(),
            places: HashMap::default(),
            recent: Vec::new(),
            bodies: Vec::new(),
            oversized: 0,
        }
    }

    #[inline]
    pub(super) fn add(&mut self, record: &Record, labels: &Labels) {
        let metadata = record.metadata();
        let bytes = record.line.len() + metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();

        let mut place = self.place(labels);
        let request = &self.requests[place.request];
        if request.builder.lines() > 0 && request.bytes + bytes > self.route.batch_bytes {
            self.finish_request(place.request);
            place = self.place(labels);
        }

        let request = &mut self.requests[place.request];
        request.builder.add_entry(place.stream, record.time, record.line(), &metadata);
        request.bytes += bytes;
    }

    fn place(&mut self, labels: &Labels) -> Place {
        if let Some((_, place)) = self.recent.iter().find(|(known, _)| known.ptr_eq(labels)) {
            return *place;
        }

        let place = match self.places.get(labels) {
            Some(place) => *place,
            None => self.add_stream(labels),
        };
        self.recent.truncate(MAX_RECENT - 1);
        self.recent.insert(0, (labels.clone(), place));
        place
    }

    fn add_stream(&mut self, labels: &Labels) -> Place {
        let tenant = labels.get(TENANT_LABEL);
        let request = match self.requests.iter().position(|request| request.tenant.as_deref() == tenant) {
            Some(index) => index,
            None => {
                self.requests.push(Request { tenant: tenant.map(Arc::from), ..Request::default() });
                self.requests.len() - 1
            }
        };

        let stream = self.requests[request].builder.add_stream(&self.route.sent_labels(labels, &self.job));
        let place = Place { request, stream };
        self.places.insert(labels.clone(), place);
        place
    }

    fn finish_request(&mut self, index: usize) {
        self.places.retain(|_, place| place.request != index);
        self.recent.clear();

        let request = &mut self.requests[index];
        let lines = request.builder.lines();
        request.bytes = 0;
        match request.builder.finish() {
            Some(_) if lines == 0 => {}
            Some(body) => self.bodies.push(Body { tenant: request.tenant.clone(), ..body }),
            None => self.oversized += lines,
        }
    }

    /// The bodies with all entries since the last call.
    pub(super) fn finish(&mut self) -> Vec<Body> {
        self.places.clear();
        for index in 0..self.requests.len() {
            self.finish_request(index);
        }

        // Most jobs have one tenant, whose buffers are used again.
        self.requests.truncate(1);
        std::mem::take(&mut self.bodies)
    }

    /// The number of lines since the last call that were too large for any push.
    pub(super) fn take_oversized(&mut self) -> u64 {
        std::mem::take(&mut self.oversized)
    }
}
