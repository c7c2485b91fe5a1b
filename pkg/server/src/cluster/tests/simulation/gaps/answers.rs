//! The clients of marks, metric tails and rules. Each gets a series of answers, which count the
//! lines so far and may warn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tailwater_logql::ast::Expr;
use tailwater_model::{TenantIds, Timestamp};
use tailwater_querier::{MetricTailRequest, SessionEvent};
use tailwater_visibility::Views;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::super::process::{Endpoint, Process, call};
use super::Reader;
use super::stage::TENANT;
use super::tails::SELECTOR;

/// The window includes the lines that expire.
const COUNTS: &str = r#"sum by (service_name) (count_over_time({app="shop"}[3d]))"#;

/// Time between the steps of metric tails, the turns of rules, and the reads after a mark.
const STEP: Duration = Duration::from_secs(5);

/// Time between two requests for the state of a rule.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Time within which a read after a mark must answer, whatever is down.
const MARK_DEADLINE: Duration = Duration::from_secs(60);

/// The warning of a metric tail about lines that it has, but that its earlier steps lack.
const LATE_LINES: &str = "too late for steps";

pub(super) struct Answer {
    /// The time for which it is valid.
    pub(super) time: Timestamp,
    /// By the name of the line.
    pub(super) counts: BTreeMap<String, u64>,
    /// Those of the lines whose alerts have begun after `time`. The warning is older than they are.
    pub(super) later: Vec<String>,
    pub(super) warning: Option<Warning>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Warning {
    /// Lines are missing, for now or for good.
    Partial(String),
    /// A rule has an error, and is not on hold.
    Failing(String),
    /// The request was not answered in time.
    Overdue,
}

pub(super) struct Poller {
    pub(super) reader: Reader,
    pub(super) host: usize,
    /// False until the client begins to read.
    pub(super) is_due: bool,
    pub(super) answers: Arc<Mutex<Vec<Answer>>>,
    /// The position of a client of marks.
    mark: Arc<Mutex<String>>,
    task: Option<JoinHandle<()>>,
}

/// Returns a group with an alert on lines and a metric rule, which have one alert per line.
pub(super) fn rule_group() -> String {
    let rules = json!([
        {"alert": "LineAlert", "expr": SELECTOR, "keep_firing_for": "1h"},
        {"alert": "MetricRule", "expr": format!("{COUNTS} > 0")},
    ]);
    json!({"name": "readers", "interval": format!("{}s", STEP.as_secs()), "rules": rules}).to_string()
}

impl Poller {
    pub(super) fn new(reader: Reader, host: usize) -> Self {
        Self { reader, host, is_due: true, answers: Arc::default(), mark: Arc::default(), task: None }
    }

    /// Takes the answer of `/api/v1/mark`.
    pub(super) fn after_mark(answer: &str, host: usize) -> Self {
        let mark = text(&serde_json::from_str::<Value>(answer).unwrap()["data"]["mark"]);
        Self { is_due: false, mark: Arc::new(Mutex::new(mark)), ..Self::new(Reader::Mark, host) }
    }

    pub(super) fn has_line(&self, name: &str) -> bool {
        self.answers.lock().last().is_some_and(|answer| answer.counts.contains_key(name))
    }

    /// Returns true for a metric tail whose server has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.reader == Reader::MetricTail && self.task.as_ref().is_some_and(JoinHandle::is_finished)
    }

    pub(super) fn connect(&mut self, process: &Process) {
        if !self.is_due || self.has_ended() || self.task.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let Some(server) = process.ready().cloned() else { return };

        let answers = Arc::clone(&self.answers);
        self.task = Some(match self.reader {
            Reader::Mark => process.spawn(read_arrivals(server, Arc::clone(&self.mark), answers)),
            Reader::MetricTail => process.spawn(read_steps(server, answers)),
            rule => process.spawn(read_turns(server, rule, answers)),
        });
    }
}

async fn read_arrivals(server: Endpoint, mark: Arc<Mutex<String>>, answers: Arc<Mutex<Vec<Answer>>>) {
    loop {
        let time = server.app.clock.now();
        let mut counts = answers.lock().last().map(|answer| answer.counts.clone()).unwrap_or_default();
        let warning = read_pages(&server, &mark, &mut counts).await;

        answers.lock().push(Answer { time, counts, later: Vec::new(), warning });
        sleep(STEP).await;
    }
}

/// Counts the lines after a mark up to the present or the first warning, and moves the mark.
async fn read_pages(server: &Endpoint, mark: &Mutex<String>, counts: &mut BTreeMap<String, u64>) -> Option<Warning> {
    let query = utf8_percent_encode(SELECTOR, NON_ALPHANUMERIC).to_string();
    loop {
        let target = format!("/api/v1/arrivals?query={query}&after={}", mark.lock());
        let page = match timeout(MARK_DEADLINE, get(server, target)).await {
            Ok(Ok(page)) => page,
            Ok(Err(error)) => return Some(Warning::Partial(error)),
            Err(_elapsed) => return Some(Warning::Overdue),
        };

        for stream in items(&page["data"]["result"]) {
            let name = text(&stream["stream"]["service_name"]);
            *counts.entry(name).or_default() += items(&stream["values"]).len() as u64;
        }
        *mark.lock() = text(&page["data"]["mark"]);

        let warning = warning_of(&page);
        if warning.is_some() || page["data"]["more"] != true {
            return warning;
        }
    }
}

async fn read_steps(server: Endpoint, answers: Arc<Mutex<Vec<Answer>>>) {
    let Ok(Expr::Metric(expr)) = tailwater_logql::parse(COUNTS) else { panic!("{COUNTS} is no metric query") };
    let request = MetricTailRequest {
        views: Views::unrestricted(TenantIds::parse(TENANT).unwrap()),
        expr,
        step: STEP,
        start: server.app.clock.now(),
        delay_for: Duration::ZERO,
        owner: None,
    };

    let mut session = server.app.querier.tail_metric(request).await.unwrap();
    while let SessionEvent::Frame(frame) = session.next().await {
        let step: Value = serde_json::from_slice(&frame).unwrap();
        let series = items(&step["data"]["result"]).iter();
        answers.lock().push(Answer {
            time: Timestamp(step["time"].as_i64().unwrap() * 1_000_000_000),
            counts: series.map(|it| (text(&it["metric"]["service_name"]), count(&it["value"][1]))).collect(),
            later: Vec::new(),
            warning: warning_of(&step),
        });
    }
}

async fn read_turns(server: Endpoint, reader: Reader, answers: Arc<Mutex<Vec<Answer>>>) {
    loop {
        sleep(POLL_INTERVAL).await;
        let Ok(status) = get(&server, format!("/prometheus/api/v1/rules?rule_name={reader:?}")).await else { continue };
        let Some(answer) = answer_of_rule(&status["data"]["groups"][0]["rules"][0]) else { continue };

        // Alerts also start between turns, and the error is only that of the last turn.
        let mut answers = answers.lock();
        if answers.last().is_none_or(|last| last.time < answer.time) {
            answers.push(answer);
        }
    }
}

/// Returns `None` before the first turn.
fn answer_of_rule(rule: &Value) -> Option<Answer> {
    let warning = match rule["health"].as_str()? {
        "unknown" => return None,
        "ok" => None,
        _ if rule["incomplete"] == true => Some(Warning::Partial(text(&rule["lastError"]))),
        _ => Some(Warning::Failing(text(&rule["lastError"]))),
    };
    let time = time_of(&rule["lastEvaluation"])?;

    let alerts = items(&rule["alerts"]).iter();
    let later = alerts.clone().filter(|alert| time_of(&alert["activeAt"]) > Some(time));
    let later = later.map(|alert| text(&alert["labels"]["service_name"])).collect();
    let counts = alerts.map(|alert| (text(&alert["labels"]["service_name"]), count(&alert["value"]))).collect();
    Some(Answer { time, counts, later, warning })
}

fn time_of(value: &Value) -> Option<Timestamp> {
    let time: jiff::Timestamp = value.as_str()?.parse().ok()?;
    Some(Timestamp(time.as_nanosecond().try_into().ok()?))
}

async fn get(server: &Endpoint, target: String) -> Result<Value, String> {
    let body = call(server.clone(), TENANT, "GET", target, String::new()).await?;
    Ok(serde_json::from_str(&body).unwrap())
}

fn warning_of(response: &Value) -> Option<Warning> {
    let texts = items(&response["warnings"]).iter().chain(response.get("error")).map(text);
    let texts: Vec<_> = texts.filter(|text| !text.contains(LATE_LINES)).collect();
    (!texts.is_empty()).then(|| Warning::Partial(texts.join("; ")))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn count(value: &Value) -> u64 {
    text(value).parse::<f64>().unwrap() as u64
}
