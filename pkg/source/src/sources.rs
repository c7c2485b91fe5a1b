//! The sources of a command: their syntax, the names of their services, and running them together.

use std::collections::BTreeSet;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_private::url::hide_secrets_in;
use tokio::task::JoinSet;

use crate::broker::{self, Consumer};
use crate::context::Context;
#[cfg(feature = "kubernetes")]
use crate::kubernetes;
use crate::{Error, NoticeKind, Options, Sink, Start, docker, file, journal, pipe, syslog};

/// Time for an engine or a cluster to name its services.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit of open files is raised no further. Followed files take half of it.
const USEFUL_OPEN_FILES: u64 = 65_536;

enum Kind {
    Files(file::Pattern),
    /// A named pipe, or standard input.
    Pipe(Option<PathBuf>),
    Docker(docker::Selection),
    #[cfg(feature = "kubernetes")]
    Kubernetes(kubernetes::Selection),
    #[cfg(feature = "kubernetes")]
    Pods(file::kubelet::Selection),
    /// The events of Kubernetes that pass a field selector.
    #[cfg(feature = "kubernetes")]
    Events(String),
    Journal(journal::Filter),
    Syslog(Vec<syslog::Address>),
    /// A consumer with its scope.
    Broker(Box<dyn Consumer>, String),
}

struct Source {
    text: String,
    kind: Kind,
    options: Arc<Options>,
}

impl Source {
    /// The identity of the source in the state file. `None` if it has no positions.
    fn key(&self) -> Option<String> {
        let text = &self.text;
        let options = &self.options;
        let path = |path: &Option<PathBuf>| {
            path.as_ref().and_then(|path| std::path::absolute(path).ok()).map(|path| path.display().to_string())
        };
        let scope = match &self.kind {
            Kind::Pipe(_) | Kind::Syslog(_) | Kind::Broker(..) => return None,
            Kind::Files(pattern) => return Some(format!("files {}", pattern.path.display())),
            Kind::Docker(selection) => vec![options.docker.host.clone(), selection.project().map(str::to_owned)],
            #[cfg(feature = "kubernetes")]
            Kind::Kubernetes(_) | Kind::Events(_) => {
                let cluster = &options.kubernetes;
                let namespace = if cluster.all_namespaces { Some("*".to_owned()) } else { cluster.namespace.clone() };
                vec![path(&cluster.kubeconfig), cluster.context.clone(), namespace]
            }
            #[cfg(feature = "kubernetes")]
            Kind::Pods(selection) => {
                let namespace = options.kubernetes.namespace.as_deref().unwrap_or("*");
                return Some(format!("pods {} {namespace}", selection.pattern.path.display()));
            }
            Kind::Journal(_) => vec![path(&options.journal_directory)],
        };
        Some(scope.into_iter().flatten().fold(text.clone(), |key, part| format!("{key} {part}")))
    }

    /// The names of the present services and inputs. `None` if they cannot be known.
    async fn services(&self) -> Option<BTreeSet<String>> {
        let names = match &self.kind {
            Kind::Files(pattern) => pattern.services(),
            Kind::Docker(selection) => selection.services(&self.options).await?,
            #[cfg(feature = "kubernetes")]
            Kind::Kubernetes(selection) => kubernetes::services(selection, &self.options).await?,
            #[cfg(feature = "kubernetes")]
            Kind::Pods(_) | Kind::Events(_) => return None,
            Kind::Pipe(_) | Kind::Journal(_) | Kind::Syslog(_) | Kind::Broker(..) => return None,
        };
        (!names.is_empty()).then_some(names)
    }
}

/// The sources that the arguments of a command name, each once.
#[derive(Default)]
pub struct Sources(Vec<Source>);

impl Sources {
    /// Adds a source as the user writes it, such as `docker:api` or `logs/*.log`.
    pub fn add<'a>(&'a mut self, text: &'a str, options: &'a Arc<Options>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let invalid = |what: String| Error::Usage(hide_secrets_in(&format!("{text}: {what}")));
            #[cfg(feature = "kubernetes")]
            let options =
                &if Self::names_pods(text) { Arc::new(file::kubelet::options(options)) } else { Arc::clone(options) };
            let kind = match text.split_once(':').unwrap_or((text, "")) {
                ("", "") => return Err(Error::Usage("a source is empty".to_owned())),
                ("-" | "/dev/stdin", "") => Kind::Pipe(None),
                ("docker", rest) => Kind::Docker(docker::Selection::parse(rest).map_err(invalid)?),
                ("compose", rest) => Kind::Docker(docker::Selection::compose(rest, options).await?),
                #[cfg(feature = "kubernetes")]
                ("k8s", rest) => Kind::Kubernetes(kubernetes::Selection::parse(rest).map_err(invalid)?),
                #[cfg(not(feature = "kubernetes"))]
                ("k8s", _) => return Err(invalid("this build lacks the feature `kubernetes`".to_owned())),
                #[cfg(feature = "kubernetes")]
                ("pods", rest) if Self::names_pods(text) => {
                    Kind::Pods(file::kubelet::Selection::parse(rest, options).map_err(invalid)?)
                }
                #[cfg(feature = "kubernetes")]
                ("events", rest) if Self::names_events(text) => {
                    if !rest.is_empty() && !rest.contains('=') {
                        return Err(invalid("write events:, or a field selector as in events:type=Warning".to_owned()));
                    }
                    Kind::Events(rest.to_owned())
                }
                #[cfg(not(feature = "kubernetes"))]
                ("pods" | "events", _) if Self::names_pods(text) || Self::names_events(text) => {
                    return Err(invalid("this build lacks the feature `kubernetes`".to_owned()));
                }
                ("journal", rest) => Kind::Journal(journal::Filter::parse(rest).map_err(invalid)?),
                ("syslog", rest) => Kind::Syslog(syslog::Address::parse(rest).map_err(invalid)?),
                (kind, _) => match std::fs::metadata(text) {
                    Ok(metadata) if metadata.file_type().is_fifo() => Kind::Pipe(Some(text.into())),
                    Err(_) if kind != text && kind.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
                        let known = "docker, compose, k8s, pods, events, journal, syslog, kafka and nats";
                        return Err(invalid(format!(
                            "unknown source type; the types are {known}. For a file, write ./{text}"
                        )));
                    }
                    _ => Kind::Files(file::Pattern::parse(text, &options.excludes).map_err(invalid)?),
                },
            };

            let source = Source { text: text.to_owned(), kind, options: Arc::clone(options) };
            #[cfg(feature = "kubernetes")]
            if matches!(source.kind, Kind::Pods(_))
                && let Some(known) = self.0.iter().find(|known| known.key() == source.key())
            {
                // Both would use the same positions.
                let advice = "another source reads the same pods; give each its own namespace or directory pattern";
                return if known.options.group == options.group { Ok(()) } else { Err(invalid(advice.to_owned())) };
            }

            let is_repeat = |known: &Source| {
                // Files report which of two equal sources with their own settings reads them.
                let is_rival = matches!(known.kind, Kind::Files(_)) && known.options.group != options.group;
                known.text == text && known.key() == source.key() && !is_rival
            };
            if !self.0.iter().any(is_repeat) {
                self.0.push(source);
            }
            Ok(())
        })
    }

    /// Adds a source whose positions a broker keeps. `text` must have no secret. `scope` tells
    /// apart sources with the same text that read other messages, or read them for another group.
    ///
    /// # Errors
    /// A source with other settings reads the same messages.
    pub fn add_broker(
        &mut self,
        text: &str,
        scope: String,
        consumer: Box<dyn Consumer>,
        options: Options,
    ) -> Result<(), Error> {
        let is_repeat =
            |known: &&Source| known.text == text && matches!(&known.kind, Kind::Broker(_, other) if *other == scope);

        match self.0.iter().find(is_repeat) {
            Some(known) if known.options.group != options.group => {
                let advice = "another source reads the same messages; give each its own consumer-group";
                return Err(Error::Usage(format!("{text}: {advice}")));
            }
            Some(_) => {}
            None => {
                let kind = Kind::Broker(consumer, scope);
                self.0.push(Source { text: text.to_owned(), kind, options: Arc::new(options) });
            }
        }
        Ok(())
    }

    /// Returns true if a broker is read. Its messages have their own times.
    pub fn has_brokers(&self) -> bool {
        self.0.iter().any(|source| matches!(source.kind, Kind::Broker(..)))
    }

    /// Returns true if a text is the source `pods:`. A file of that name goes first, and `pods`
    /// without the colon is a file.
    pub fn names_pods(text: &str) -> bool {
        text.starts_with("pods:") && !Path::new(text).exists()
    }

    /// Same as [`Self::names_pods`] for the source `events:`.
    pub fn names_events(text: &str) -> bool {
        text.starts_with("events:") && !Path::new(text).exists()
    }

    /// Adds the own pod of a sidecar.
    #[cfg(feature = "kubernetes")]
    pub fn add_pod(&mut self, name: &str, options: &Arc<Options>) {
        let kind = Kind::Kubernetes(kubernetes::Selection::Pod(name.to_owned()));
        self.0.push(Source { text: format!("k8s:pod/{name}"), kind, options: Arc::clone(options) });
    }

    /// Adds the pods that have the labels of a selector.
    #[cfg(feature = "kubernetes")]
    pub fn add_pods(&mut self, selector: &str, options: &Arc<Options>) {
        let kind = Kind::Kubernetes(kubernetes::Selection::Labels(selector.to_owned()));
        self.0.push(Source { text: format!("k8s:{selector}"), kind, options: Arc::clone(options) });
    }

    /// Returns true if there are no sources.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if files are read. Two readers would give their lines different times.
    pub fn has_files(&self) -> bool {
        self.0.iter().any(|source| matches!(source.kind, Kind::Files(_)))
    }

    /// Returns true if an input without a position may begin after its first line.
    pub fn skip_history(&self) -> bool {
        self.0.iter().any(|source| source.key().is_some() && source.options.start != Start::default())
    }

    pub(crate) fn selects(&self, file: &Path) -> bool {
        self.0.iter().any(|source| matches!(&source.kind, Kind::Files(pattern) if pattern.matches(file)))
    }

    /// The identities of the sources that have positions.
    pub fn keys(&self) -> BTreeSet<String> {
        self.0.iter().filter_map(Source::key).collect()
    }

    /// The names of all present services and inputs. `None` if they cannot be known.
    pub async fn services(&self) -> Option<BTreeSet<String>> {
        let mut all = BTreeSet::new();
        for source in &self.0 {
            all.extend(tokio::time::timeout(LOOKUP_TIMEOUT, source.services()).await.ok()??);
        }
        Some(all)
    }

    /// Reads all sources until they end or the sink is stopped. Files below `own_paths` are never
    /// read, because reading makes them grow.
    pub fn run(self, sink: Arc<Sink>, own_paths: Vec<PathBuf>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut tasks = JoinSet::new();
            let mut patterns = Vec::new();
            let max_open_files = if self.is_empty() { 0 } else { raise_file_limit() / 2 };

            for source in self.0 {
                let key = source.key().unwrap_or_default();
                let context = Context::new(Arc::clone(&sink), source.options, source.text, key);
                match source.kind {
                    Kind::Files(pattern) => {
                        patterns.push((pattern, context));
                        continue;
                    }
                    Kind::Pipe(path) => tasks.spawn(pipe::run(context, path)),
                    Kind::Docker(selection) => tasks.spawn(docker::run(context, selection)),
                    #[cfg(feature = "kubernetes")]
                    Kind::Kubernetes(selection) => tasks.spawn(kubernetes::run(context, selection)),
                    #[cfg(feature = "kubernetes")]
                    Kind::Pods(selection) => tasks.spawn(file::kubelet::run(context, selection)),
                    #[cfg(feature = "kubernetes")]
                    Kind::Events(fields) => tasks.spawn(kubernetes::events::run(context, fields)),
                    Kind::Journal(filter) => tasks.spawn(journal::run(context, filter)),
                    Kind::Syslog(addresses) => tasks.spawn(syslog::run(context, addresses)),
                    Kind::Broker(consumer, _) => tasks.spawn(broker::run(context, consumer)),
                };
            }

            if !patterns.is_empty() {
                let files = file::Files::new(Arc::clone(&sink), patterns, None, own_paths, max_open_files);
                tasks.spawn_blocking(move || files.run());
            }

            while let Some(result) = tasks.join_next().await {
                if let Err(error) = result {
                    sink.notify(NoticeKind::Error, "tailwater", format!("a source has ended early: {error}"));
                }
            }
        })
    }
}

/// Raises the limit of open files as far as it is allowed and useful, and returns it.
pub(crate) fn raise_file_limit() -> usize {
    tailwater_os::process::raise_open_file_limit(USEFUL_OPEN_FILES).try_into().unwrap_or(usize::MAX)
}
