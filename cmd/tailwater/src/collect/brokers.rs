//! The flags of the sources `kafka://` and `nats://`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use tailwater_broker::{Group, Settings, User};
use tailwater_source::broker::{Mechanism, Tls};
use tailwater_source::read_text;

use crate::error::Error;

pub(crate) const HEADING: &str = "Brokers";
const PASSWORD_VARIABLE: &str = "TAILWATER_BROKER_PASSWORD";

/// The group, the credentials and the certificates for brokers.
#[derive(Args, Debug)]
pub(crate) struct BrokerArgs {
    /// Kafka consumer group or NATS durable consumer to join [default: tailwater for agent; none
    /// for stream]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), help_heading = HEADING)]
    pub(crate) consumer_group: Option<String>,
    /// User name for the broker
    #[arg(long, value_name = "USER", help_heading = HEADING)]
    broker_username: Option<String>,
    /// Password for the broker
    #[arg(long, value_name = "PASSWORD", env = PASSWORD_VARIABLE, hide_env_values = true, help_heading = HEADING)]
    broker_password: Option<String>,
    /// File that contains the broker password
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    broker_password_file: Option<PathBuf>,
    /// Connect to the broker with TLS; implied by the other broker TLS flags
    #[arg(long, help_heading = HEADING)]
    broker_tls: bool,
    /// CA certificates (PEM) to verify the broker with, instead of the system's
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    broker_tls_ca: Option<PathBuf>,
    /// Client certificate (PEM) for the broker
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    broker_tls_cert: Option<PathBuf>,
    /// Private key for --broker-tls-cert, unless included in that file
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    broker_tls_key: Option<PathBuf>,
    /// SASL mechanism: plain, scram-sha-256 or scram-sha-512 [default: plain]
    #[arg(long, value_name = "NAME", value_parser = parse_mechanism, help_heading = HEADING)]
    kafka_mechanism: Option<Mechanism>,
    /// Set a librdkafka property (repeatable)
    #[arg(long, value_name = "NAME=VALUE", help_heading = HEADING)]
    kafka_option: Vec<String>,
    /// JetStream stream to read [default: the stream that stores the subject]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    nats_stream: Option<String>,
    /// File that contains a NATS token
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    nats_token_file: Option<PathBuf>,
    /// File that contains an NKey seed
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    nats_nkey_file: Option<PathBuf>,
    /// NATS credentials file with a JWT and seed, as written by nsc
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    nats_credentials_file: Option<PathBuf>,
}

impl BrokerArgs {
    /// `default_group` applies without `--consumer-group`.
    pub(super) fn settings(&self, default_group: Group) -> Result<Settings, Error> {
        let tls = Tls {
            ca: self.broker_tls_ca.clone(),
            cert: self.broker_tls_cert.clone(),
            key: self.broker_tls_key.clone(),
            skips_verification: false,
        };
        let uses_tls = self.broker_tls || tls.ca.is_some() || tls.cert.is_some() || tls.key.is_some();

        Ok(Settings {
            group: self.consumer_group.clone().map_or(default_group, Group::Named),
            tls: uses_tls.then_some(tls),
            user: self.user()?,
            kafka_mechanism: self.kafka_mechanism,
            kafka_options: self.kafka_option.iter().map(|text| split_option(text)).collect::<Result<_, _>>()?,
            nats_stream: self.nats_stream.clone(),
            nats_token_file: self.nats_token_file.clone(),
            nats_nkey_file: self.nats_nkey_file.clone(),
            nats_credentials_file: self.nats_credentials_file.clone(),
        })
    }

    fn user(&self) -> Result<Option<User>, Error> {
        // One of the two may be inherited, and meant for another broker. The environment yields.
        let has_password =
            self.broker_password.is_some() && self.broker_password != std::env::var(PASSWORD_VARIABLE).ok();
        if has_password && self.broker_password_file.is_some() {
            let text = "a source has both --broker-password and --broker-password-file; in --config, set one of \
                        them in each item of `sources`, and none for all sources";
            return Err(Error::Usage(text.to_owned()));
        }

        let password = match &self.broker_password_file {
            Some(path) => Some(read_text(path)?.trim().to_owned()),
            None => self.broker_password.clone(),
        };

        let missing = match (self.broker_username.clone(), password) {
            (Some(name), Some(password)) => return Ok(Some(User { name, password })),
            (Some(_), None) => "--broker-username also needs --broker-password-file or --broker-password",
            (None, _) if self.broker_password_file.is_some() => "--broker-password-file also needs --broker-username",
            // The password of the environment may be meant for another source.
            (None, _) => return Ok(None),
        };
        Err(Error::Usage(missing.to_owned()))
    }
}

fn parse_mechanism(text: &str) -> Result<Mechanism, String> {
    let found = Mechanism::ALL.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    found.map(|(_, mechanism)| mechanism).ok_or_else(|| "write plain, scram-sha-256 or scram-sha-512".to_owned())
}

/// The parser of flags would quote an invalid text, which may be a secret.
fn split_option(text: &str) -> Result<(String, String), Error> {
    let (name, value) = text.split_once('=').ok_or(Error::Usage("write --kafka-option NAME=VALUE".to_owned()))?;
    Ok((name.to_owned(), value.to_owned()))
}
