//! The run loop of `agent`, `stream`, the forwarder and Promtail mode.
//!
//! Invariants:
//! * A run ends in this order: sources, jobs, pushes, positions.
//! * If the servers are given up, the jobs still empty their queues, so each line is accounted for.

use std::sync::Arc;
use std::time::Duration;

use tailwater_client::push::Destination;
use tailwater_source::Sink;
use tokio::task::{JoinError, JoinSet};
use tokio::time::sleep;

use crate::blocking::blocking;
use crate::sender::Sender;
use crate::{BatchEncoder, DrainPolicy, Error, Fanout, JobOptions, OnDemand, Server, fanout, on_demand};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of an agent with one queue and one server.
pub struct AgentOptions {
    /// The treatment of the lines.
    pub encoder: BatchEncoder,
    /// Holds lines back until a session wants them.
    pub on_demand: Option<Arc<OnDemand>>,
    /// The shortest time between pushes that are not full.
    pub batch_wait: Duration,
    /// The time for which the server may store nothing after the sources have stopped.
    pub drain_timeout: Duration,
    /// False if the sources end by themselves. Then the disk buffer is emptied at the end, and
    /// `drain_timeout` also applies before it.
    pub follows: bool,
}

/// The tasks that move lines from the queues of sinks to servers.
pub struct Agent {
    fanout: Arc<Fanout>,
    drain: DrainPolicy,
    /// The sink of the fanout, and those of the jobs.
    sinks: Vec<Arc<Sink>>,
    maintenance_interval: Duration,
    jobs: JoinSet<()>,
    servers: JoinSet<()>,
}

impl Agent {
    /// Creates an agent without jobs or servers.
    pub fn new(fanout: Arc<Fanout>, drain: DrainPolicy) -> Self {
        Self {
            sinks: vec![Arc::clone(fanout.sink())],
            fanout,
            drain,
            maintenance_interval: MAINTENANCE_INTERVAL,
            jobs: JoinSet::new(),
            servers: JoinSet::new(),
        }
    }

    /// Starts to deliver the lines in the sink of a [`Fanout::with_one_server`].
    pub fn with_one_server(
        fanout: Arc<Fanout>,
        options: AgentOptions,
        server: Server<impl Destination + 'static>,
    ) -> Self {
        let AgentOptions { encoder, on_demand, batch_wait, drain_timeout, follows } = options;
        let drain = if !follows {
            DrainPolicy::UntilFailing(drain_timeout)
        } else if fanout.has_disk_buffer() {
            DrainPolicy::Deadline(drain_timeout)
        } else {
            DrainPolicy::WhileProgressing(drain_timeout)
        };
        let mut agent = Self::new(Arc::clone(&fanout), drain);

        let job = fanout::BatchJob { fanout: Arc::clone(&fanout), encoder, batch_wait };
        match on_demand {
            Some(on_demand) => {
                agent.jobs.spawn(job.fill_ring(Arc::clone(&on_demand)));
                agent.servers.spawn(async move {
                    let sender = Sender::new(server, fanout.sink(), fanout.counters(0));
                    on_demand::serve(sender, &on_demand, batch_wait).await;
                });
            }
            None => {
                agent.jobs.spawn(job.run());
                agent.spawn_server(0, server);
            }
        }
        agent
    }

    /// Sets the time between two saves of the positions.
    #[must_use]
    pub fn with_maintenance_interval(self, maintenance_interval: Duration) -> Self {
        Self { maintenance_interval, ..self }
    }

    /// Starts to run the lines of a sink through stages, for all servers.
    pub fn spawn_job(&mut self, options: JobOptions) {
        if !self.sinks.iter().any(|sink| Arc::ptr_eq(sink, &options.sink)) {
            self.sinks.push(Arc::clone(&options.sink));
        }
        self.jobs.spawn(fanout::PipelineJob::new(Arc::clone(&self.fanout), options).run());
    }

    /// Starts to push the bodies of the fanout's server `index`.
    pub fn spawn_server(&mut self, index: usize, server: Server<impl Destination + 'static>) {
        let fanout = Arc::clone(&self.fanout);
        self.servers.spawn(async move { fanout.run_server(index, server).await });
    }

    /// Delivers the lines that `reading` puts into the sinks, and returns its result.
    ///
    /// The servers are given up as the [`DrainPolicy`] says, or once `abort` completes. The sinks
    /// are then stopped, which must end `reading`. `on_maintenance` is called after each periodic
    /// save of the positions, and may block.
    ///
    /// # Errors
    /// [`Error::Task`].
    pub async fn run<T>(
        self,
        reading: impl Future<Output = T>,
        abort: impl Future<Output = ()>,
        mut on_maintenance: impl FnMut(),
    ) -> Result<T, Error> {
        let Self { fanout, drain, sinks, maintenance_interval, mut jobs, mut servers } = self;
        let stop_sources = || {
            for sink in &sinks {
                sink.stop();
            }
        };

        let encoding = async {
            let read = reading.await;
            for sink in &sinks {
                sink.to_server.close();
            }

            let mut panic = None;
            join_all(&mut jobs, &mut panic).await;
            fanout.end_input();
            panic.map_or(Ok(read), Err)
        };

        let pushing = async {
            let mut panic = None;
            let delivered = async {
                fanout.input_ended().await;
                join_all(&mut servers, &mut panic).await;
            };
            tokio::select! {
                () = delivered => {}
                () = drain.expired(&fanout, stop_sources) => {}
                () = abort => {}
            }

            stop_sources();
            servers.abort_all();
            join_all(&mut servers, &mut panic).await;
            fanout.give_up();
            panic.map_or(Ok(()), Err)
        };

        let maintenance = async {
            loop {
                sleep(maintenance_interval).await;
                blocking(|| {
                    for sink in &sinks {
                        sink.maintain(false);
                    }
                    on_maintenance();
                });
            }
        };

        let (read, pushed) = tokio::select! {
            results = async { tokio::join!(encoding, pushing) } => results,
            never = maintenance => never,
        };

        fanout.close();
        for sink in &sinks {
            sink.end_delivery().await;
        }
        blocking(|| {
            for sink in &sinks {
                sink.maintain(true);
            }
        });

        pushed?;
        Ok(read?)
    }
}

/// Waits for the end of all tasks, and keeps the first panic. Cancel-safe.
async fn join_all(tasks: &mut JoinSet<()>, panic: &mut Option<JoinError>) {
    while let Some(result) = tasks.join_next().await {
        if let Err(error) = result
            && error.is_panic()
        {
            panic.get_or_insert(error);
        }
    }
}
