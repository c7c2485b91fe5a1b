//! `tailwater sessions`: starts, watches, lists, extends and stops streaming sessions.

mod lists;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tailwater_client::{ClientError, HttpClient};
use tailwater_model::parse::parse_duration;
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{escape, print_status};

use self::lists::ListFormat;
use crate::error::Error;
use crate::flags::{OutputArgs, ServerArgs};

const EXAMPLES: &str = "\
Examples:
  tailwater sessions agents
  tailwater sessions start edge-01 --level error --history 5m --reason INC-4711
  tailwater sessions start '{app=\"shop\"}' --pattern timeout --timeout 20m
  tailwater sessions
  tailwater sessions watch sess_7Qm2xV9aLrT4

A session makes an agent that runs with --on-demand send its lines, for a limited time.
Exit codes: 0 success, 1 failure or missing lines, 2 bad usage.";

/// Stream the lines of an agent for a while, and see who else does
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
#[command(mut_args(|arg| arg.global(true)))]
#[command(mut_arg("addr", |addr| addr.help("URL of the server; it may have a path [default: http://127.0.0.1:3100]")))]
pub(crate) struct SessionsArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the running sessions (the default)
    List {
        /// Also those that ended within an hour
        #[arg(long)]
        all: bool,
        /// Format of the list
        #[arg(long, short, value_enum, default_value_t)]
        output: ListFormat,
    },
    /// List the agents with their rates
    Agents {
        /// Format of the list
        #[arg(long, short, value_enum, default_value_t)]
        output: ListFormat,
    },
    /// Start a session and print its lines; Ctrl-C stops it
    Start(Box<StartArgs>),
    /// Print the lines of a running session; Ctrl-C only leaves it
    Watch {
        /// ID of the session
        id: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Move the end of a session
    Extend {
        /// ID of the session
        id: String,
        /// Time from now until its end [default: 5m]
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        timeout: Option<Duration>,
    },
    /// End a session for all its viewers
    Stop {
        /// ID of the session
        id: String,
    },
}

#[derive(Args, Debug)]
struct StartArgs {
    /// Name or ID of an agent, or a selector such as '{app="shop"}'
    agent: String,
    /// Only this level and above; several (error,fatal) are exactly these
    #[arg(long, short, value_name = "LEVEL", value_delimiter = ',')]
    level: Vec<String>,
    /// Only this source (repeatable)
    #[arg(long, value_name = "NAME")]
    source: Vec<String>,
    /// Only lines that contain this text
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pattern: Option<String>,
    /// Only lines that match this expression (RE2)
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    regex: Option<String>,
    /// Length of the session [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Begin with lines so old, up to 15m
    #[arg(long, visible_alias = "since", value_name = "DURATION", value_parser = parse_duration)]
    history: Option<Duration>,
    /// Why the lines are needed, for the list and the audit
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Begin even if the agent is offline
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    output: OutputArgs,
}

fn seconds(duration: Option<Duration>) -> Option<u64> {
    duration.map(|duration| duration.as_secs_f64().ceil() as u64)
}

impl StartArgs {
    fn body(&self) -> Value {
        let level = if let [level] = &self.level[..] {
            json!(level)
        } else {
            json!(Some(&self.level).filter(|l| !l.is_empty()))
        };
        let sources = Some(&self.source).filter(|sources| !sources.is_empty());
        json!({
            (if self.agent.trim_start().starts_with('{') { "selector" } else { "agent_id" }): self.agent,
            "filters": { "level": level, "sources": sources, "pattern": self.pattern, "regex": self.regex },
            "timeout_seconds": seconds(self.timeout),
            "history_seconds": seconds(self.history),
            "reason": self.reason,
            "wait": self.wait,
        })
    }
}

/// Runs the command.
///
/// # Errors
/// The server refuses the request, or lines are missing.
pub(crate) async fn run(args: SessionsArgs) -> Result<(), Error> {
    let mut api = Api(HttpClient::new(Arc::new(args.server.endpoint()?)));
    match args.action.unwrap_or(Action::List { all: false, output: ListFormat::default() }) {
        Action::List { all, output } => {
            lists::sessions(&api.get("/api/v1/stream/sessions", &[("all", &all.to_string())]).await?, output)
        }
        Action::Agents { output } => lists::agents(&api.get("/api/v1/agents", &[]).await?, output),
        Action::Start(start) => {
            let stop = stop_on_signal()?;
            let session = api.change("start", &start.body()).await?;
            let id = text(&session["id"]);
            print_status(&format!("{}. Others join with: tailwater sessions watch {id}", describe(&session)));
            let watched = watch::run(api.0.endpoint(), &id, &start.output, stop).await;
            let stopped = api.change("stop", &json!({ "session_id": id })).await;
            stopped.iter().for_each(|session| print_status(&describe(session)));
            watched.and(stopped.map(drop))
        }
        Action::Watch { id, output } => watch::run(api.0.endpoint(), &id, &output, stop_on_signal()?).await,
        Action::Extend { id, timeout } => {
            let session =
                api.change("extend", &json!({ "session_id": id, "timeout_seconds": seconds(timeout) })).await?;
            print_status(&describe(&session));
            Ok(())
        }
        Action::Stop { id } => {
            print_status(&describe(&api.change("stop", &json!({ "session_id": id })).await?));
            Ok(())
        }
    }
}

/// A text of the server, safe for a terminal. Empty if the value is none.
fn text(value: &Value) -> String {
    escape::one_line(value.as_str().unwrap_or_default())
}

fn describe(session: &Value) -> String {
    let [id, status, end] = ["id", "status", "expires_at"].map(|field| text(&session[field]));
    match status.as_str() {
        "active" => format!("{id} runs until {end}"),
        "waiting" => format!("{id} waits for its agent until {end}"),
        _ => format!("{id} is {status}, after {} and {}", lists::lines(session), lists::bytes(&session["bytes"])),
    }
}

/// The error of a request, with the server's sentence in place of its JSON.
fn failure(error: ClientError) -> Error {
    let ClientError::Refused { status, text: body } = error else { return error.into() };
    let json: Value = serde_json::from_str(&body).unwrap_or_default();
    let sentence = json["error"].as_str().unwrap_or(&body).to_owned();
    match json["code"].as_str() {
        Some("bad_request") => Error::Usage(sentence),
        Some("agent_unknown") => Error::Failed(format!("{sentence}\n  `tailwater sessions agents` lists them")),
        Some("agent_offline") => Error::Failed(format!("{sentence}\n  --wait starts the session all the same")),
        _ => ClientError::Refused { status, text: sentence }.into(),
    }
}

struct Api(HttpClient);

impl Api {
    fn decode(&self, body: Result<bytes::Bytes, ClientError>) -> Result<Value, Error> {
        let invalid = |error: serde_json::Error| ClientError::InvalidResponse {
            address: self.0.endpoint().address(),
            reason: error.to_string(),
        };
        body.and_then(|body| serde_json::from_slice(&body).map_err(invalid)).map_err(failure)
    }

    async fn get(&mut self, path: &str, parameters: &[(&str, &str)]) -> Result<Value, Error> {
        let body = self.0.get(path, parameters).await;
        self.decode(body)
    }

    /// Returns the session of the answer.
    async fn change(&mut self, verb: &str, body: &Value) -> Result<Value, Error> {
        let response =
            self.0.post(&format!("/api/v1/stream/{verb}"), "application/json", body.to_string().into()).await;
        Ok(self.decode(response.and_then(tailwater_client::HttpResponse::success_body))?["session"].clone())
    }
}
