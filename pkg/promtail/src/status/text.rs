//! Prometheus's text format. Promtail's names do not follow the rules of OpenMetrics, to which the
//! library for our own metrics keeps: it has gauges that end in `_total`, and counters that do not.

use std::fmt::Write as _;

/// Observations by bucket.
#[derive(Clone, Debug, Default)]
pub(crate) struct Histogram {
    /// The count of each bucket without those before it.
    counts: Vec<u64>,
    sum: f64,
    count: u64,
}

/// The default bounds of Prometheus's clients.
pub(crate) const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

impl Histogram {
    pub(crate) fn observe(&mut self, bounds: &[f64], value: f64) {
        self.counts.resize(bounds.len(), 0);
        bounds.iter().position(|bound| value <= *bound).into_iter().for_each(|at| self.counts[at] += 1);
        (self.sum, self.count) = (self.sum + value, self.count + 1);
    }
}

#[derive(Default)]
pub(crate) struct Page {
    pub(crate) text: String,
    name: String,
}

impl Page {
    /// Begins the metric that the next samples belong to.
    pub(crate) fn family(&mut self, name: &str, kind: &str, help: &str) -> &mut Self {
        let help = help.replace('\\', r"\\").replace('\n', r"\n");
        let _infallible = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        name.clone_into(&mut self.name);
        self
    }

    pub(crate) fn sample(&mut self, labels: &[(&str, &str)], value: f64) {
        self.line("", labels, value);
    }

    pub(crate) fn histogram(&mut self, labels: &[(&str, &str)], bounds: &[f64], histogram: &Histogram) {
        let mut total = 0;
        for (bound, count) in bounds.iter().zip(&histogram.counts) {
            total += count;
            self.line("_bucket", &[labels, &[("le", &number(*bound))]].concat(), total as f64);
        }
        self.line("_bucket", &[labels, &[("le", "+Inf")]].concat(), histogram.count as f64);
        self.line("_sum", labels, histogram.sum);
        self.line("_count", labels, histogram.count as f64);
    }

    fn line(&mut self, suffix: &str, labels: &[(&str, &str)], value: f64) {
        let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labels: Vec<_> = labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _infallible = writeln!(self.text, "{}{suffix}{labels} {}", self.name, number(value));
    }
}

fn number(value: f64) -> String {
    tailwater_golang::number::format_f(value)
}
