//! Starts the source and the stages of one job.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tailwater_agent::{Agent, JobOptions, Route};
use tailwater_relabel::Relabel;
use tailwater_source::scrape::{self, Discovered, FileTarget, ForeignPositions, Input, Job};
use tailwater_source::{Checkpoints, DockerOptions, FileFormat, NoticeKind, Options, Sink};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::job::{JobConfig, Source};
use crate::status::RunningJob;
use crate::{Settings, receivers, relabel};

/// Promtail has no limit. Servers refuse much shorter lines.
const MAX_LINE_BYTES: usize = 16 << 20;
const MAX_CONTAINERS: usize = 10_000;

/// The things that all jobs start with.
pub(crate) struct JobContext<'a> {
    pub(crate) own_paths: Vec<PathBuf>,
    /// The number of jobs, which share the limit of open files.
    pub(crate) jobs: usize,
    pub(crate) routes: Vec<Route>,
    pub(crate) batch_wait: Duration,
    pub(crate) positions: &'a ForeignPositions,
    pub(crate) checkpoints: &'a Arc<Checkpoints>,
    pub(crate) settings: &'a Settings,
}

impl JobContext<'_> {
    /// Adds the stages of a job to the agent, and its source to `sources`.
    pub(crate) fn start(&self, config: JobConfig, agent: &mut Agent, sources: &mut JoinSet<()>) -> RunningJob {
        let description = config.describe();
        let JobConfig { name, source, labels, rules, encoding, pipeline, .. } = config;
        let sink = Sink::new(Arc::clone(self.checkpoints), self.settings.buffer_bytes, false);
        sink.notify(NoticeKind::Started, &name, &description);

        let fixed_labels = labels.clone();
        let job_rules = Arc::clone(&rules);
        let relabel = Box::new(move |mut found: Discovered| {
            found.extend(fixed_labels.clone());
            relabel::apply(&job_rules, found).map(relabel::public)
        });
        let job = Job::new(&name, relabel, self.positions, &sink);

        agent.spawn_job(JobOptions {
            name,
            sink: Arc::clone(&sink),
            pipeline,
            routes: self.routes.clone(),
            batch_wait: self.batch_wait,
        });

        let options = Options {
            follow: self.settings.follows,
            max_line_bytes: MAX_LINE_BYTES,
            encoding,
            max_streams: MAX_CONTAINERS,
            file_format: FileFormat::Text,
            job: Some(Arc::clone(&job)),
            ..Options::default()
        };
        let (target_sender, targets) = watch::channel(Vec::new());
        let reader = Reader {
            job: Arc::clone(&job),
            sink: Arc::clone(&sink),
            labels,
            rules,
            targets: target_sender,
            own_paths: self.own_paths.clone(),
            jobs: self.jobs,
        };
        sources.spawn(reader.run(source, options));

        RunningJob { job, sink, description, targets }
    }
}

/// The task that fills the sink of a job.
struct Reader {
    job: Arc<Job>,
    sink: Arc<Sink>,
    labels: Discovered,
    rules: Arc<Relabel>,
    targets: watch::Sender<Vec<FileTarget>>,
    own_paths: Vec<PathBuf>,
    jobs: usize,
}

impl Reader {
    async fn run(self, source: Source, options: Options) {
        match source {
            Source::Files(discovery, decompression) => tokio::select! {
                biased;
                never = Box::pin(discovery.run(self.job.name(), &self.rules, &self.sink, &self.targets)) => match never {},
                () = self.read(Input::Files(self.targets.subscribe(), decompression), options) => {}
            },
            Source::Journal(journal, journal_directory) => {
                self.read(Input::Journal(journal), Options { journal_directory, ..options }).await;
            }
            Source::Syslog(syslog) => {
                let blocks_when_full = !syslog.is_udp;
                self.read(Input::Syslog(syslog), Options { blocks_when_full, ..options }).await;
            }
            Source::Docker(engines) => {
                let readers = engines.into_iter().map(|(host, filters)| {
                    let docker = DockerOptions { host: Some(host), ..DockerOptions::default() };
                    self.read(Input::Docker(filters), Options { docker, ..options.clone() })
                });
                join_all(readers).await;
            }
            Source::Kafka(job) => self.read(Input::Broker(job.consumer), options).await,
            Source::Stdin => self.read(Input::Stdin(relabel::public(self.labels.clone())), options).await,
            Source::Push(_) | Source::Gelf(_) if !options.follow => {}
            Source::Push(listener) => receivers::push::run(listener, self.job, Arc::clone(&self.sink)).await,
            Source::Gelf(listener) => receivers::gelf::run(listener, self.job, Arc::clone(&self.sink)).await,
        }
        self.sink.to_server.close();
    }

    async fn read(&self, input: Input, options: Options) {
        scrape::run(input, options, Arc::clone(&self.sink), self.own_paths.clone(), self.jobs).await;
    }
}
