//! Reads topics of Kafka with librdkafka, on a thread of its own because that library blocks.
//!
//! A `session` lasts as long as its `client`. After a failure that the library does not repair, a
//! new one continues at the committed offsets.

mod client;
mod offsets;
mod partition;
mod session;
mod topics;

use rdkafka::ClientConfig;
use tailwater_source::broker::{Consumer, Intake, Kafka};
use tokio::runtime::Handle;

use self::client::Client;
use self::session::Session;
use self::topics::Topics;
use crate::Error;

pub(crate) struct Source {
    settings: Kafka,
    topics: Topics,
    config: ClientConfig,
}

impl Source {
    pub(crate) fn new(settings: Kafka) -> Result<Self, Error> {
        let topics = Topics::parse(&settings.topics).map_err(Error::Usage)?;
        let config = client::config(&settings).map_err(Error::Usage)?;
        Ok(Self { settings, topics, config })
    }

    fn run(&self, intake: &Intake, runtime: &Handle) {
        let mut backoff = Intake::BACKOFF;
        let mut starts = None;
        let mut config = self.config.clone();
        config.set("enable.partition.eof", (!intake.options().follow).to_string());

        loop {
            let result = Client::new(&config).and_then(|client| Session::new(self, intake, &client, &mut starts).run());
            let Err(problem) = result else { break };
            if !runtime.block_on(intake.retry(problem, &mut backoff)) {
                break;
            }
        }
        intake.end_reading();
    }
}

impl Consumer for Source {
    fn start(self: Box<Self>, intake: Intake) {
        let runtime = Handle::current();
        // The runtime would wait for a blocking task, and so for a broker that does not answer.
        // Without a thread, the dropped intake reports the failure.
        let _detached = std::thread::Builder::new().name("kafka".to_owned()).spawn(move || self.run(&intake, &runtime));
    }
}
