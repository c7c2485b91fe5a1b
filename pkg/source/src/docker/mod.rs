//! Finds the containers of a Docker or Podman engine, and starts a reader for each.
//!
//! The events are opened before the list is read, so a container that starts in between is not
//! missed. The list is read again regularly, because events do get lost.

mod address;
#[cfg(any(test, fuzzing))]
pub(crate) mod checks;
pub(crate) mod compose;
mod container;
mod decoder;
mod engine;
mod rotation;
mod tail;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::format::format_count;
use tailwater_model::{Backoff, Timestamp};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::compose::Project;
use self::container::{ContainerInfo, ContainerReader, service_name};
use self::engine::{Engine, Event, LabelMap, Summary, label};
use crate::context::{BACKOFF, Context, SourceError};
use crate::sink::Claim;
use crate::timed::{Origin, forget_missing};
use crate::{Error, NoticeKind, Options, scrape};

const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of lists without events.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MIN_ID_DIGITS: usize = 4;
const MAX_LISTED_NAMES: usize = 20;

pub(crate) enum Selection {
    /// Containers with any of the names, if there are some, and with all of the labels.
    Containers {
        names: Vec<String>,
        labels: Vec<String>,
    },
    Compose(Project),
    /// The containers that pass these filters of the engine, and the rules of a job.
    Job(String),
}

fn split_list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

fn has_name(id: &str, name: &str, wanted: &str) -> bool {
    name == wanted || (wanted.len() >= MIN_ID_DIGITS && id.starts_with(wanted))
}

async fn list(options: &Options) -> Option<Vec<Summary>> {
    Engine::connect(options).await.ok()?.list().await.ok()
}

impl Selection {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (labels, names): (Vec<_>, _) = split_list(text).into_iter().partition(|part| part.contains('='));
        let label = |part: &String| part.strip_prefix("label=").filter(|label| !label.is_empty()).map(str::to_owned);
        let labels = labels.iter().map(label).collect::<Option<_>>();
        Ok(Self::Containers {
            names,
            labels: labels.ok_or("write docker:NAME, docker:label=KEY or docker:label=KEY=VALUE")?,
        })
    }

    pub(crate) async fn compose(services: &str, options: &Options) -> Result<Self, Error> {
        let project = Project::find(split_list(services), &options.docker)?;
        if let Some(declared) = &project.declared
            && project.selected.iter().any(|service| !declared.contains(service))
        {
            let mut known = declared.clone();
            // Files that we were not told of may add services.
            let running = list(options).await.into_iter().flatten().filter(|found| project.contains(&found.labels));
            known.extend(running.map(|found| label(&found.labels, compose::SERVICE).to_owned()));
            if let Some(unknown) = project.selected.iter().find(|service| !known.contains(*service)) {
                let known = Vec::from_iter(known).join(", ");
                return Err(Error::Usage(format!("unknown service {unknown:?}; {} has: {known}", project.name)));
            }
        }

        Ok(Self::Compose(project))
    }

    pub(crate) fn project(&self) -> Option<&str> {
        if let Self::Compose(project) = self { Some(&project.name) } else { None }
    }

    fn matches(&self, id: &str, name: &str, found: &LabelMap) -> bool {
        match self {
            Self::Containers { names, labels } => {
                let has_label = |wanted: &String| match wanted.split_once('=') {
                    Some((key, value)) => found.get(key).is_some_and(|found| found == value),
                    None => found.contains_key(wanted),
                };
                (names.is_empty() || names.iter().any(|wanted| has_name(id, name, wanted)))
                    && labels.iter().all(has_label)
            }
            Self::Compose(project) => {
                let is_selected = project.selected.iter().any(|service| service == label(found, compose::SERVICE));
                (project.selected.is_empty() || is_selected) && project.contains(found)
            }
            Self::Job(_) => false,
        }
    }

    /// The names of the services and containers. `None` if they cannot be known.
    pub(crate) async fn services(&self, options: &Options) -> Option<BTreeSet<String>> {
        let mut known: BTreeSet<_> = match self {
            Self::Containers { names, .. } => names.iter().cloned().collect(),
            Self::Compose(project) if project.selected.is_empty() => project.declared.clone()?,
            Self::Compose(project) => project.selected.iter().cloned().collect(),
            Self::Job(_) => return None,
        };

        for found in list(options).await.iter().flatten().filter(|c| self.matches(&c.id, c.name(), &c.labels)) {
            known.insert(service_name(found.name(), &found.labels).to_owned());
            match (self, label(&found.labels, compose::SERVICE), label(&found.labels, compose::NUMBER)) {
                (Self::Containers { .. }, ..) => known.extend([found.name().to_owned()]),
                (_, _, "" | "1") => {}
                (_, service, number) => known.extend(["1", number].map(|number| format!("{service}-{number}"))),
            }
        }
        Some(known)
    }
}

/// A container that has a reader.
struct Known {
    info: watch::Sender<ContainerInfo>,
    /// The compose service, or nothing.
    service: String,
    /// The number among the containers of `service`, or nothing.
    number: String,
    _claim: Claim,
}

struct Supervisor {
    context: Arc<Context>,
    selection: Selection,
    known: HashMap<String, Known>,
    readers: JoinSet<()>,
    /// The containers that had ended before a job first saw them.
    ignored: HashSet<String>,
    /// The engine's time at the first list. `None` before that.
    first_listed: Option<Timestamp>,
    backoff: Backoff,
}

pub(crate) async fn run(context: Arc<Context>, selection: Selection) {
    context.mark_started();
    let mut supervisor = Supervisor {
        context: Arc::clone(&context),
        selection,
        known: HashMap::new(),
        readers: JoinSet::new(),
        ignored: HashSet::new(),
        first_listed: None,
        backoff: BACKOFF,
    };

    let mut is_retry = false;
    while let Some(Err(failure)) = context.sink.until_stopped(supervisor.watch(is_retry)).await {
        if !context.retry(&context.name, failure, &mut supervisor.backoff).await {
            break;
        }
        is_retry = true;
    }

    while supervisor.readers.join_next().await.is_some() {}
}

impl Supervisor {
    /// Follows the engine until the connection fails.
    async fn watch(&mut self, is_retry: bool) -> Result<(), SourceError> {
        let engine = Arc::new(Engine::connect(&self.context.options).await?);
        if !self.context.options.follow {
            return self.compare_list(&engine).await;
        }

        let mut events = match engine.events().await {
            // A proxy before the socket may allow only the requests that Promtail makes.
            Err(SourceError { status: Some(403 | 404), .. }) if self.context.options.job.is_some() => loop {
                self.compare_list(&engine).await?;
                tokio::time::sleep(POLL_INTERVAL).await;
            },
            events => events?,
        };

        if is_retry {
            self.context.sink.notify(NoticeKind::Info, &self.context.name, "connected to the engine");
            for known in self.known.values() {
                known.info.send_modify(|info| info.engine = Arc::clone(&engine));
            }
        }

        self.compare_list(&engine).await?;
        let mut lists = tokio::time::interval_at(tokio::time::Instant::now() + LIST_INTERVAL, LIST_INTERVAL);
        lists.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                _ = lists.tick() => {
                    self.compare_list(&engine).await?;
                    self.backoff.reset();
                }
                Some(_) = self.readers.join_next() => {}
                event = events.next() => match event {
                    Ok(Some(event)) => {
                        self.handle(&engine, &event);
                        // An event lacks the labels that the rules of a job need.
                        if self.context.options.job.is_some() && matches!(event.action.as_str(), "start" | "rename") {
                            self.compare_list(&engine).await?;
                        }
                    }
                    _ => return Err(SourceError::temporary("connection to the engine lost, retrying")),
                },
            }
        }
    }

    async fn compare_list(&mut self, engine: &Arc<Engine>) -> Result<(), SourceError> {
        let now = engine.now();
        let all = engine.list().await?;
        let is_first = self.first_listed.is_none();
        let ids: HashSet<_> = all.iter().map(|found| found.id.as_str()).collect();
        self.known.retain(|id, _| ids.contains(id.as_str()));

        if let Selection::Job(filters) = &self.selection {
            let filtered = if filters.is_empty() { None } else { Some(engine.list_filtered(filters).await?) };
            if is_first {
                forget_missing(&self.context, |id| ids.contains(id));
            }
            self.ignored.retain(|id| ids.contains(id.as_str()));
            for found in filtered.as_ref().unwrap_or(&all) {
                self.apply_rules(engine, found);
            }

            self.first_listed.get_or_insert(now);
            return Ok(());
        }

        if is_first && let Selection::Compose(project) = &mut self.selection {
            // Under the default name, a project from another folder may run.
            if let Some(own) = all.iter().find(|found| project.is_from_file(&found.labels)) {
                project.name = label(&own.labels, compose::PROJECT).to_owned();
            }
        }

        let selected: Vec<_> =
            all.iter().filter(|found| self.selection.matches(&found.id, found.name(), &found.labels)).collect();
        if is_first {
            forget_missing(&self.context, |id| ids.contains(id));
            if selected.is_empty() && !self.context.options.follow {
                let text = "has no containers; `tailwater query` prints the lines that were stored earlier";
                self.context.sink.notify(NoticeKind::Warning, &self.context.name, text);
            }
            self.announce(&all, selected.iter().filter(|found| found.is_active()).count());
        }

        self.update_readers(engine, &selected);
        self.first_listed.get_or_insert(now);
        Ok(())
    }

    /// Starts the readers that the selected containers lack, and wakes those of active ones.
    fn update_readers(&mut self, engine: &Arc<Engine>, selected: &[&Summary]) {
        // A machine has many containers that ended long ago.
        let is_any =
            matches!(&self.selection, Selection::Containers { names, labels } if names.is_empty() && labels.is_empty());
        let skips_ended = self.first_listed.is_none() && is_any && self.context.options.start.tail.is_some();

        let mut new = Vec::new();
        for found in selected {
            if !self.known.contains_key(&found.id)
                && let Some(reader) = self.add(engine, &found.id, found.name(), &found.labels)
            {
                new.push((reader, found.is_active()));
            }
            if found.is_active()
                && let Some(known) = self.known.get(&found.id)
            {
                known.info.send_modify(|info| {
                    found.name().clone_into(&mut info.name);
                    info.has_started = true;
                });
            }
        }

        // Readers start last, because their names depend on the other containers of a service.
        for (mut reader, is_active) in new {
            self.readers.spawn(async move {
                if skips_ended && !is_active {
                    reader.skip_history().await;
                }
                reader.run().await;
            });
        }
    }

    /// Gives a container the streams of a job, and reads it unless the rules drop both.
    fn apply_rules(&mut self, engine: &Arc<Engine>, found: &Summary) {
        let context = Arc::clone(&self.context);
        let Some(job) = &context.options.job else { return };
        let has_position = || context.sink.checkpoints.get(&format!("{}#{}", context.key, found.id)).is_some();

        if found.is_active() {
            self.ignored.remove(&found.id);
        } else if self.ignored.contains(&found.id) || (self.first_listed.is_none() && !has_position()) {
            self.ignored.insert(found.id.clone());
            return;
        }

        let labels = ["stdout", "stderr"].map(|output| {
            let mut discovered = found.discovered();
            discovered.insert("__meta_docker_container_log_stream".to_owned(), output.to_owned());
            job.relabel(discovered)
        });

        let is_new = labels.iter().any(Option::is_some) && !self.known.contains_key(&found.id);
        let reader = if is_new { self.add(engine, &found.id, found.name(), &found.labels) } else { None };
        if let Some(known) = self.known.get(&found.id) {
            let streams = Some(labels.map(|labels| scrape::stream(found.name(), labels)));
            known.info.send_if_modified(|info| {
                info.has_started |= found.is_active();
                let has_changed = info.streams != streams;
                info.streams = streams;
                has_changed || found.is_active()
            });
        }

        if let Some(reader) = reader {
            job.set_ready();
            self.readers.spawn(reader.run());
        }
    }

    fn announce(&self, all: &[Summary], running: usize) {
        let sink = &self.context.sink;
        let follow = self.context.options.follow;
        let name = self.selection.project().unwrap_or(&self.context.name);

        if let Selection::Containers { names, .. } = &self.selection {
            for wanted in
                names.iter().filter(|wanted| !all.iter().any(|found| has_name(&found.id, found.name(), wanted)))
            {
                let known: Vec<_> = all.iter().take(MAX_LISTED_NAMES).map(Summary::name).collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                let (kind, next) =
                    if follow { (NoticeKind::Warning, " yet, waiting") } else { (NoticeKind::Error, "") };
                sink.notify(kind, wanted, format!("no container has this name{next}; there are: {known}"));
            }
        }

        if !follow {
            return;
        }

        if running == 0 {
            let command = if self.selection.project().is_some() { "docker compose up" } else { "docker run" };
            sink.notify(NoticeKind::Info, name, format!("no containers yet, waiting ({command} starts them)"));
            return;
        }

        let mut text = format!("following {}", format_count(running as u64, "container"));
        if let Some(lines) = self.context.start.tail {
            let lines = format_count(self.context.options.docker.stored_tail.unwrap_or(lines), "line");
            text += &format!(", storing up to {lines} of history each (--since for more)");
        }
        sink.notify(NoticeKind::Started, name, text);
    }

    fn handle(&mut self, engine: &Arc<Engine>, Event { action, actor, time }: &Event) {
        let id = &actor.id;
        let name = label(&actor.attributes, "name").trim_start_matches('/');
        // The list has covered the events that the engine replays.
        if (1..self.first_listed.map_or(0, Timestamp::nanos)).contains(time) && self.known.contains_key(id) {
            return;
        }
        let is_new = matches!(action.as_str(), "start" | "rename") && !self.known.contains_key(id);
        let is_wanted = is_new && self.selection.matches(id, name, &actor.attributes);
        let reader = if is_wanted { self.add(engine, id, name, &actor.attributes) } else { None };
        if let Some(known) = self.known.get(id) {
            known.info.send_modify(|info| {
                name.clone_into(&mut info.name);
                info.has_started |= action == "start" && Some(Timestamp(*time)) >= self.first_listed;
                if action == "die" {
                    info.exit_code = actor.attributes.get("exitCode").cloned();
                }
            });
        }
        if let Some(reader) = reader {
            self.readers.spawn(reader.run());
        }
        if action == "destroy" || action == "remove" {
            self.known.remove(id);
        }
    }

    /// Creates the reader of a container, unless another source reads it.
    fn add(&mut self, engine: &Arc<Engine>, id: &str, name: &str, labels: &LabelMap) -> Option<ContainerReader> {
        let claim = self.context.sink.claim(id)?;
        let service = label(labels, compose::SERVICE);
        let number = label(labels, compose::NUMBER);
        let is_service = self.selection.project().is_some();

        let mut is_scaled = !matches!(number, "" | "1");
        if is_service && !number.is_empty() {
            for known in self.known.values() {
                if known.service == service && known.number != number && !known.number.is_empty() {
                    known.info.send_modify(|info| info.is_scaled = true);
                    is_scaled = true;
                }
            }
        }

        let info = ContainerInfo {
            is_service,
            engine: Arc::clone(engine),
            name: name.to_owned(),
            is_scaled,
            exit_code: None,
            has_started: false,
            streams: None,
        };

        let (info, receiver) = watch::channel(info);
        self.known.insert(
            id.to_owned(),
            Known { info, service: service.to_owned(), number: number.to_owned(), _claim: claim },
        );

        let origin = if self.first_listed.is_none() { Origin::Existing } else { Origin::New };
        Some(ContainerReader::new(&self.context, id, receiver, origin))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selections_need_any_name_and_all_labels() {
        let labels = LabelMap::from([("team".to_owned(), "shop".to_owned())]);
        let matches = |text: &str| Selection::parse(text).unwrap().matches("0123abcd", "api", &labels);

        for text in ["", "db, api", "0123", "label=team", "api,label=team=shop"] {
            assert!(matches(text), "{text}");
        }

        for text in ["db", "012", "label=team=search", "label=team,label=tier"] {
            assert!(!matches(text), "{text}");
        }
        assert!(Selection::parse("team=shop").is_err());
    }
}
