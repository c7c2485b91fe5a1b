//! The text format of Prometheus, for metrics outside of the server's registry.
//!
//! The registry's library keeps to the naming rules of OpenMetrics. The names of Promtail and
//! logtap do not: they have gauges that end in `_total`, and counters that do not.

use std::fmt::Write as _;

/// The content type of a page.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The default bounds of Prometheus's clients, in seconds.
pub const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// Observations by bucket. All calls for one histogram must give the same bounds.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// The count of each bucket without those before it. Empty before the first observation.
    counts: Vec<u64>,
    sum: f64,
    count: u64,
}

impl Histogram {
    /// Counts a value.
    pub fn observe(&mut self, bounds: &[f64], value: f64) {
        self.counts.resize(bounds.len(), 0);
        if let Some(bucket) = bounds.iter().position(|bound| value <= *bound) {
            self.counts[bucket] += 1;
        }
        self.sum += value;
        self.count += 1;
    }
}

/// The body of a response to a scrape. Label values and help texts are escaped; names must be
/// valid.
#[derive(Debug, Default)]
pub struct Page {
    text: String,
    /// Name of the metric that the next samples belong to.
    name: String,
}

impl Page {
    /// Begins the metric that the next samples belong to. `kind` is its type, such as `gauge`.
    pub fn family(&mut self, name: &str, kind: &str, help: &str) -> &mut Self {
        let help = help.replace('\\', r"\\").replace('\n', r"\n");
        let _infallible = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        name.clone_into(&mut self.name);
        self
    }

    /// Begins a counter if the name ends in `_total`, and otherwise a gauge.
    pub fn counter_or_gauge(&mut self, name: &str, help: &str) -> &mut Self {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        self.family(name, kind, help)
    }

    /// Adds the value of one series.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: f64) {
        self.line("", labels, value);
    }

    /// Adds the buckets, the sum and the count of one series.
    pub fn histogram(&mut self, labels: &[(&str, &str)], bounds: &[f64], histogram: &Histogram) {
        let mut total = 0;
        for (bucket, bound) in bounds.iter().enumerate() {
            total += histogram.counts.get(bucket).unwrap_or(&0);
            self.line("_bucket", &[labels, &[("le", &number(*bound))]].concat(), total as f64);
        }

        self.line("_bucket", &[labels, &[("le", "+Inf")]].concat(), histogram.count as f64);
        self.line("_sum", labels, histogram.sum);
        self.line("_count", labels, histogram.count as f64);
    }

    /// Ends the page.
    #[must_use]
    pub fn into_text(self) -> String {
        self.text
    }

    fn line(&mut self, suffix: &str, labels: &[(&str, &str)], value: f64) {
        self.text.push_str(&self.name);
        self.text.push_str(suffix);

        for (index, (name, value)) in labels.iter().enumerate() {
            let separator = if index == 0 { '{' } else { ',' };
            let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let _infallible = write!(self.text, "{separator}{name}=\"{value}\"");
        }
        if !labels.is_empty() {
            self.text.push('}');
        }

        let _infallible = writeln!(self.text, " {}", number(value));
    }
}

fn number(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_and_help_are_escaped() {
        let mut page = Page::default();
        page.counter_or_gauge("lines_total", "One\ntwo").sample(&[("file", "a\"b\\c\n"), ("job", "x")], 1e9);

        let lines = [
            r"# HELP lines_total One\ntwo",
            "# TYPE lines_total counter",
            r#"lines_total{file="a\"b\\c\n",job="x"} 1000000000"#,
        ];
        assert_eq!(Vec::from_iter(page.into_text().lines()), lines);
    }

    #[test]
    fn buckets_are_cumulative_and_exist_from_the_start() {
        let bounds = [0.5, 1.0];
        let samples = |histogram: &Histogram| {
            let mut page = Page::default();
            page.family("t", "histogram", "").histogram(&[], &bounds, histogram);
            page.into_text().lines().skip(2).collect::<Vec<_>>().join(" ")
        };

        let mut histogram = Histogram::default();
        assert!(samples(&histogram).starts_with(r#"t_bucket{le="0.5"} 0 t_bucket{le="1"} 0 "#));

        for value in [0.5, 0.75, 3.0] {
            histogram.observe(&bounds, value);
        }
        assert_eq!(
            samples(&histogram),
            r#"t_bucket{le="0.5"} 1 t_bucket{le="1"} 2 t_bucket{le="+Inf"} 3 t_sum 4.25 t_count 3"#
        );
    }
}
