//! Reads a subject of NATS through a pull consumer of JetStream.
//!
//! The `reader` pulls messages, `acks` answers them, and `gaps` and `removals` watch for removed
//! ones.

mod acks;
mod connection;
mod consumer;
mod gaps;
mod reader;
mod removals;
mod subject;

use std::sync::Arc;

use tailwater_source::broker::{Consumer, Intake};

use self::acks::Acks;
use self::connection::Connection;
use self::consumer::Target;
use self::reader::Reader;
use crate::address::Address;
use crate::{Error, Settings};

pub(crate) struct Source {
    connection: Connection,
    target: Target,
}

impl Source {
    pub(crate) fn new(address: Address, settings: Settings) -> Result<Self, Error> {
        let connection = Connection::new(address.hosts, &settings).map_err(Error::Usage)?;
        let target = Target::new(address.path, settings.nats_stream, settings.group).map_err(Error::Usage)?;
        Ok(Self { connection, target })
    }

    async fn run(self, intake: Arc<Intake>) {
        let mut backoff = Intake::BACKOFF;
        let client = loop {
            let goes_on = match intake.sink().until_stopped(self.connection.connect(&intake)).await {
                Some(Ok(client)) => break client,
                Some(Err(problem)) => intake.retry(problem, &mut backoff).await,
                None => false,
            };
            if !goes_on {
                return intake.end_reading();
            }
        };

        let acks = Acks::default();
        let mut reader = Reader::new(&intake, &client, &self.target, &acks);
        let reading = async {
            Box::pin(reader.run()).await;
            intake.end_reading();
            acks.close();
        };

        tokio::select! {
            // It subscribes before the first pull.
            biased;
            () = removals::watch(&client, self.target.durable.as_deref(), &acks, &intake) => {}
            ((), ()) = async { tokio::join!(reading, acks.run(&client, intake.sink())) } => {}
        }
        removals::report(&intake, acks.count_removed(), "this agent");
        reader.leave().await;
    }
}

impl Consumer for Source {
    fn start(self: Box<Self>, intake: Intake) {
        tokio::spawn(self.run(Arc::new(intake)));
    }
}
