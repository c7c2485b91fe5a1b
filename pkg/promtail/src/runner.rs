//! Runs the jobs and clients of one reading of the file, and ends them in this order: sources,
//! stages, pushes, positions.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tailwater_agent::{Delivery, DiskBuffer, Fanout, Route};
use tailwater_model::Timestamp;
use tailwater_source::scrape::{self, ForeignPositions, Input, Job};
use tailwater_source::{Checkpoints, DockerOptions, Event, FileFormat, Ledger, Notice, NoticeKind, Options, Sink};
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{Instant, sleep};

use crate::client::Metered;
use crate::config::job::{JobConfig, Source};
use crate::positions::PositionsFile;
use crate::status::{Running, RunningJob};
use crate::{Client, Config, Error, Status, Transport, receivers, relabel};

/// Promtail has no limit. Servers refuse much shorter lines.
const MAX_LINE_BYTES: usize = 16 << 20;
const MAX_CONTAINERS: usize = 10_000;
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the servers may store nothing after a stop, and after the end of the input.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// The settings that Promtail does not have.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The state file, if it is not beside the positions.
    pub state: Option<PathBuf>,
    /// The folder of the disk buffers, if it is not beside the state.
    pub disk_folder: Option<PathBuf>,
    /// The size of each client's disk buffer.
    pub disk_bytes: u64,
    /// Memory for the lines of each job.
    pub buffer_bytes: usize,
    /// Wait for new lines.
    pub follows: bool,
}

/// The counters of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The lines that were read and lost, by input.
    pub ledger: Ledger,
    /// The sum over all clients.
    pub delivery: Delivery,
}

impl Outcome {
    /// Adds the run after a reload, which has taken over the lines that waited.
    pub fn add(&mut self, later: &Self) {
        (self.delivery.postponed, self.delivery.disk_bytes) = (0, 0);
        self.delivery.add(&later.delivery);
        self.ledger.add(&later.ledger);
    }
}

/// Runs until `stop` or the end of all sources. `transports` has an item for each client. Requires
/// a runtime with several threads.
///
/// # Errors
/// The positions cannot be read, or another process holds them.
pub async fn run(
    config: Config,
    transports: Vec<impl Transport>,
    (settings, status): (&Settings, &Status),
    stop: impl Future,
    print: impl Fn(Timestamp, &Notice),
) -> Result<Outcome, Error> {
    let Config { server, mut clients, shown, positions: positions_config, jobs, mode, metrics, .. } = config;
    clients.retain(|_| !mode.is_dry_run);
    let state = settings.state.clone().unwrap_or_else(|| positions_config.file.with_added_extension("tailwater"));
    let (control, is_saving) = open_state(&state, !mode.is_dry_run && !mode.reads_stdin, settings)?;
    let names = jobs.iter().map(|job| job.name.clone()).collect();
    let positions =
        (!mode.reads_stdin).then(|| PositionsFile::open(&positions_config, names, &control)).transpose()?.map(Arc::new);
    let folder = settings.disk_folder.clone().unwrap_or_else(|| state.with_added_extension("buffer"));
    let disks = open_disks(is_saving.then_some(&folder), &clients, settings.disk_bytes, &control);
    let routes = clients.iter().map(|client| Route { labels: client.labels.clone(), batch_bytes: client.batch_bytes });
    let saved = positions.clone().filter(|_| is_saving);
    let report = {
        let (control, path) = (Arc::clone(&control), positions_config.file.clone());
        move |result: std::io::Result<()>| {
            if let Err(error) = result {
                let text = format!("cannot write {}: {error}; Promtail would repeat lines", path.display());
                control.notify(NoticeKind::Warning, "positions", text);
            }
        }
    };
    let freeze = {
        let (saved, report) = (saved.clone(), report.clone());
        move || saved.iter().for_each(|file| report(file.update(true)))
    };
    let fanout = Arc::new(Fanout::new(Arc::clone(&control), routes.zip(disks).collect(), freeze));
    saved.iter().for_each(|file| report(fanout.with_disk_state(|has_lines| file.begin(has_lines))));
    let save = || saved.iter().for_each(|file| report(fanout.with_disk_state(|has_lines| file.update(has_lines))));

    let own_files = [&positions_config.file, &state].into_iter();
    let own_files =
        own_files.flat_map(|path| [path.clone(), path.with_added_extension("tmp"), path.with_added_extension("lock")]);
    let start = Start {
        own_paths: own_files.chain([folder]).flat_map(std::path::absolute).collect(),
        jobs: jobs.len(),
        batch_wait: clients.iter().map(|client| client.batch_wait).min().unwrap_or_default(),
        positions: positions.as_ref().map(|file| &file.at_start),
        fanout: &fanout,
        control: &control,
        settings,
    };
    let (mut reading, mut pushing) = (JoinSet::new(), JoinSet::new());
    let jobs = jobs.into_iter().map(|job| start.spawn(job, &mut reading)).collect();
    let labels: Vec<_> =
        clients.iter().map(|client| (client.host(), client.tenant.clone().unwrap_or_default())).collect();
    for (index, (client, transport)) in clients.into_iter().zip(transports).enumerate() {
        let (fanout, counters) = (Arc::clone(&fanout), Arc::clone(&status.counters));
        counters.add_client(&labels[index].0, &labels[index].1);
        let destination = Metered { transport, host: client.host(), client, counters };
        pushing.spawn(async move { fanout.run_server(index, destination).await });
    }
    let running = Arc::new(Running { server, jobs, fanout: Arc::clone(&fanout), metrics, clients: labels, shown });
    *status.running.lock() = Some(Arc::clone(&running));
    let sinks = || running.jobs.iter().map(|job| &job.sink).chain([&control]);

    let work = async {
        let ends_by_itself = !settings.follows || mode.reads_stdin;
        let has_patience = async {
            tokio::select! {
                _ = stop => {}
                () = fanout.stalled(PATIENCE.1), if ends_by_itself => {}
            }
            sinks().for_each(|sink| sink.stop());
            fanout.stalled(PATIENCE.0).await;
        };
        let delivered = async {
            while reading.join_next().await.is_some() {}
            if !ends_by_itself {
                control.stopped().await;
            }
            fanout.drained(true).await;
        };
        let maintenance = async {
            let mut saved_at = Instant::now();
            loop {
                sleep(MAINTENANCE_INTERVAL.min(positions_config.sync_period).max(MAINTENANCE_INTERVAL / 20)).await;
                block_in_place(|| sinks().for_each(|sink| sink.maintain(false)));
                if saved_at.elapsed() >= positions_config.sync_period {
                    saved_at = Instant::now();
                    block_in_place(save);
                }
            }
        };
        tokio::select! {
            () = delivered => {}
            () = has_patience => {}
            () = maintenance => {}
        }
        fanout.give_up();
        pushing.shutdown().await;
        while reading.join_next().await.is_some() {}
        fanout.close();
        block_in_place(|| {
            sinks().for_each(|sink| sink.maintain(true));
            save();
        });
        sinks().for_each(|sink| sink.to_terminal.close());
    };
    let printing = sinks().map(|sink| async {
        while sink.to_terminal.ready(1).await {
            for event in sink.to_terminal.take(usize::MAX) {
                if let Event::Notice(time, notice) = event {
                    print(time, &notice);
                }
            }
        }
    });
    tokio::join!(work, join_all(printing));
    *status.running.lock() = None;
    let mut outcome = Outcome::default();
    fanout.deliveries().iter().for_each(|delivery| outcome.delivery.add(delivery));
    sinks().for_each(|sink| outcome.ledger.add(&sink.ledger()));
    outcome.delivery.filtered = fanout.dropped().values().map(|(lines, _)| lines).sum();
    // A request for a page may keep the jobs alive, and the next run needs their files.
    fanout.release_disks();
    control.checkpoints.close();
    Ok(outcome)
}

/// The sink for notices of no job, and true if positions are saved.
fn open_state(path: &Path, is_wanted: bool, settings: &Settings) -> Result<(Arc<Sink>, bool), Error> {
    let (checkpoints, warning) = match is_wanted.then(|| Checkpoints::open(path)) {
        Some(Ok((checkpoints, warning))) => (Some(checkpoints), warning),
        // Promtail runs without its positions too.
        Some(Err(error @ tailwater_source::Error::State { .. })) if settings.state.is_none() => {
            (None, Some(format!("{error}. No position is saved, so a restart repeats lines")))
        }
        Some(Err(error)) => return Err(error.into()),
        None => (None, None),
    };
    let (is_saving, sink) =
        (checkpoints.is_some(), Sink::new(checkpoints.unwrap_or_default(), settings.buffer_bytes, false));
    warning.into_iter().for_each(|text| sink.notify(NoticeKind::Warning, "positions", text));
    Ok((sink, is_saving))
}

/// The disk buffer of each client. It belongs to the client's URL and tenant.
fn open_disks(folder: Option<&PathBuf>, clients: &[Client], bytes: u64, sink: &Sink) -> Vec<Option<DiskBuffer>> {
    let Some(folder) = folder else { return clients.iter().map(|_| None).collect() };
    let mut paths = Vec::new();
    for client in clients {
        let identity = format!("{} {:?}", crate::config::yaml::without_credentials(&client.url), client.tenant);
        let path =
            |seed| folder.join(format!("{:016x}", xxhash_rust::xxh3::xxh3_64_with_seed(identity.as_bytes(), seed)));
        paths.extend((0..).map(path).find(|path| !paths.contains(path)));
    }
    let others = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    for other in others.filter(|path| path.is_dir() && !paths.contains(path)) {
        match DiskBuffer::open(other.clone(), 0).map(|disk| disk.lines()) {
            // The only client has another address, which may be a repair of the old one.
            Ok(1..) if paths.len() == 1 && std::fs::rename(&other, &paths[0]).is_ok() => {}
            Ok(lines @ 1..) => {
                let text = format!("{} has {lines} lines for a client that the file no longer has", other.display());
                sink.notify(NoticeKind::Warning, "disk buffer", text);
            }
            _ => drop(std::fs::remove_dir(other)),
        }
    }
    let report = |error: tailwater_agent::Error| sink.notify(NoticeKind::Warning, "disk buffer", error.to_string());
    paths.into_iter().map(|path| DiskBuffer::open(path, bytes).map_err(report).ok()).collect()
}

/// The things that all jobs start with.
struct Start<'a> {
    own_paths: Vec<PathBuf>,
    jobs: usize,
    batch_wait: Duration,
    positions: Option<&'a ForeignPositions>,
    fanout: &'a Arc<Fanout>,
    control: &'a Sink,
    settings: &'a Settings,
}

impl Start<'_> {
    fn spawn(&self, config: JobConfig, tasks: &mut JoinSet<()>) -> RunningJob {
        let description = config.describe();
        let JobConfig { name, source, labels, rules, encoding, pipeline, .. } = config;
        let sink = Sink::new(Arc::clone(&self.control.checkpoints), self.settings.buffer_bytes, false);
        sink.notify(NoticeKind::Started, &name, &description);
        let (fixed, all_rules) = (labels.clone(), Arc::clone(&rules));
        let relabel = Box::new(move |mut found: scrape::Discovered| {
            found.extend(fixed.clone());
            all_rules.apply(found).map(relabel::public)
        });
        let job = Job::new(&name, relabel, self.positions.unwrap_or(&ForeignPositions::default()), &sink);
        let options = Options {
            follow: self.settings.follows,
            max_line_bytes: MAX_LINE_BYTES,
            encoding,
            max_streams: MAX_CONTAINERS,
            file_format: FileFormat::Text,
            job: Some(Arc::clone(&job)),
            ..Options::default()
        };
        let (sender, targets) = watch::channel(Vec::new());
        let running =
            RunningJob { job: Arc::clone(&job), sink: Arc::clone(&sink), description, targets: targets.clone() };
        let (own_paths, jobs, job_sink) = (self.own_paths.clone(), self.jobs, Arc::clone(&sink));
        let read =
            move |input, options| Box::pin(scrape::run(input, options, Arc::clone(&job_sink), own_paths.clone(), jobs));
        let (fanout, batch_wait, (stage_name, stage_sink)) =
            (Arc::clone(self.fanout), self.batch_wait, (name.clone(), Arc::clone(&sink)));
        tasks.spawn(async move { fanout.run_job(&stage_name, &stage_sink, pipeline, batch_wait).await });
        tasks.spawn(async move {
            match source {
                Source::Files(discovery, decompression) => tokio::select! {
                    biased;
                    never = Box::pin(discovery.run(&name, &rules, &sink, &sender)) => match never {},
                    () = read(Input::Files(targets, decompression), options) => {}
                },
                Source::Journal(journal, journal_directory) => {
                    read(Input::Journal(journal), Options { journal_directory, ..options }).await;
                }
                Source::Syslog(syslog) => {
                    let blocks_when_full = !syslog.is_udp;
                    read(Input::Syslog(syslog), Options { blocks_when_full, ..options }).await;
                }
                Source::Docker(engines) => {
                    let docker = |host| DockerOptions { host: Some(host), ..DockerOptions::default() };
                    let all = engines.into_iter().map(|(host, filters)| (Input::Docker(filters), docker(host)));
                    join_all(all.map(|(input, docker)| read(input, Options { docker, ..options.clone() }))).await;
                }
                Source::Stdin => read(Input::Stdin(relabel::public(labels)), options).await,
                Source::Push(_) | Source::Gelf(_) if !options.follow => {}
                Source::Push(listener) => receivers::push::run(listener, job, Arc::clone(&sink)).await,
                Source::Gelf(listener) => receivers::gelf::run(listener, job, Arc::clone(&sink)).await,
            }
            sink.to_server.close();
        });
        running
    }
}
