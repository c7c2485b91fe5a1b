//! The lines that one request leaves in the services of the shop. All have the same `rid`.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use super::shop::{DemoLine, pick};

pub(super) const USERS: [&str; 6] = ["ada", "grace", "linus", "margaret", "dennis", "barbara"];

/// Paths of reads, each with its table.
const READS: [(&str, &str); 4] = [
    ("/api/v1/products", "products"),
    ("/api/v1/products/4711", "products"),
    ("/api/v1/cart", "carts"),
    ("/api/v1/orders", "orders"),
];

const TIMEOUT_TRACE: &str = "shop.checkout.PaymentException: card service timeout after 3000 ms
\tat shop.checkout.CardClient.charge(CardClient.java:88)
\tat shop.checkout.PaymentService.pay(PaymentService.java:141)
\tat shop.checkout.OrderController.place(OrderController.java:57)
Caused by: java.net.SocketTimeoutException: Read timed out
\tat java.base/sun.nio.ch.NioSocketImpl.timedRead(NioSocketImpl.java:278)
\tat shop.checkout.CardClient.send(CardClient.java:132)
\t... 3 more";

/// Returns the lines of a request, with their times since its start.
pub(super) fn request_lines(random: &mut Rng, is_incident: bool) -> Vec<(Duration, DemoLine)> {
    let rid = format!("{:08x}", random.u32(..));
    let user = pick(random, &USERS);
    let mut request = DemoRequest { random, rid, user, elapsed: Duration::ZERO, lines: Vec::new() };

    request.wait(1..4);
    request.log("auth", &format!("level=debug msg=\"session verified\" user={user}"));
    if request.random.u32(..4) == 0 {
        request.checkout(is_incident)
    } else {
        request.read()
    }
    request.lines
}

struct DemoRequest<'a> {
    random: &'a mut Rng,
    rid: String,
    user: &'static str,
    elapsed: Duration,
    lines: Vec<(Duration, DemoLine)>,
}

impl DemoRequest<'_> {
    fn read(&mut self) {
        let (path, table) = READS[self.random.usize(..READS.len())];
        let status = match self.random.u32(..100) {
            0..91 => 200,
            91..96 => 304,
            96..99 => 404,
            _ => 429,
        };

        let is_hit = status != 404 && self.random.u32(..3) > 0;
        self.wait(1..3);
        self.log("cache", &format!("level=debug msg=get key={table}:{} hit={is_hit}", self.user));
        if !is_hit {
            self.statement(&format!("SELECT * FROM {table} WHERE id = $1"));
        }

        if table == "products" && status == 200 {
            self.inventory("in stock");
        }
        self.respond("GET", path, status);
    }

    fn checkout(&mut self, is_incident: bool) {
        let id = self.random.u32(10_000..99_999);
        let cents = self.random.u32(500..30_000);
        let order = format!("order={id} user={} total={}.{:02}", self.user, cents / 100, cents % 100);

        self.inventory("reserved");
        self.statement("INSERT INTO orders (user_id, total) VALUES ($1, $2)");
        self.wait(1..5);
        self.log("checkout", &format!("level=info msg=\"charging card\" provider=acme-pay {order}"));

        let is_refused = is_incident && self.random.u32(..5) > 0;
        if is_refused {
            self.wait(3000..3010);
            let error = "level=error msg=\"payment refused\" err=\"card service timeout\"";
            self.write("checkout", format!("{error} {order} rid={}\n{TIMEOUT_TRACE}", self.rid));
            self.inventory("released");
        } else {
            self.wait(if is_incident { 1200..2900 } else { 90..400 });
            let items = self.random.u32(1..9);
            self.log("checkout", &format!("level=info msg=\"order placed\" {order} items={items}"));
        }

        self.respond("POST", "/api/v1/checkout", if is_refused { 502 } else { 200 });
    }

    fn statement(&mut self, sql: &str) {
        let ms = self.wait(1..40).as_secs_f64() * 1000.0;
        self.write("postgres", format!("LOG:  duration: {ms:.1} ms  statement: {sql} /* rid={} */", self.rid));
    }

    /// Writes with ANSI colours, which touch the level.
    fn inventory(&mut self, what: &str) {
        self.wait(2..15);

        // The article follows from the request, so that it releases what it has reserved.
        let id = u32::from_str_radix(&self.rid, 16).unwrap_or_default();
        let sku = 1000 + id % 9000;
        let count = 1 + id % 7;
        self.log("inventory", &format!("\x1b[32mINFO\x1b[0m \x1b[36mSKU-{sku}\x1b[0m \x1b[1m{count} {what}\x1b[0m"));
    }

    fn respond(&mut self, method: &str, path: &str, status: u16) {
        let (level, message) = match status {
            502 => ("error", "request failed"),
            429 => ("warn", "rate limited"),
            404 => ("info", "nothing there"),
            _ => ("info", "request served"),
        };

        self.wait(1..25);
        let upstream = if status == 502 { r#","upstream":"checkout""# } else { "" };
        let ms = self.elapsed.as_millis();
        let rid = &self.rid;
        let fields = format!(r#""method":"{method}","path":"{path}","status":{status},"ms":{ms}{upstream}"#);
        self.write("api", format!(r#"{{"level":"{level}","msg":"{message}",{fields},"rid":"{rid}"}}"#));

        self.wait(1..3);
        let client = self.random.u8(1..255);
        let ms = self.elapsed.as_millis();
        let size = self.random.u32(if status == 200 { 200..40_000 } else { 60..200 });
        self.log(
            "gateway",
            &format!("[{level}] 203.0.113.{client} \"{method} {path} HTTP/1.1\" {status} {size} {ms}ms"),
        );
    }

    /// Lets a random number of milliseconds pass, and returns that time.
    fn wait(&mut self, millis: Range<u64>) -> Duration {
        let time = Duration::from_micros(self.random.u64(millis.start * 1000..millis.end * 1000));
        self.elapsed += time;
        time
    }

    /// Writes a line that ends with the request's id.
    fn log(&mut self, app: &'static str, text: &str) {
        self.write(app, format!("{text} rid={}", self.rid));
    }

    fn write(&mut self, app: &'static str, text: String) {
        // One pod of each service handles the whole request.
        let line = match self.lines.iter().find(|(_, line)| line.app == app) {
            Some((_, earlier)) => DemoLine { app, pod: earlier.pod.clone(), text },
            None => DemoLine::new(self.random, app, text),
        };
        self.lines.push((self.elapsed, line));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn request_id_passes_through_several_services() {
        for seed in 0..500 {
            let lines = request_lines(&mut Rng::with_seed(seed), seed % 2 == 0);
            let (_, rid) = lines[0].1.text.split_once("rid=").unwrap();
            assert!(lines.iter().all(|(_, line)| line.text.contains(rid)), "{lines:?}");
            assert!(lines.is_sorted_by(|a, b| a.0 < b.0), "{lines:?}");
            let pods: BTreeSet<_> = lines.iter().map(|(_, line)| &line.pod).collect();
            assert!((4..=6).contains(&pods.len()), "{lines:?}");
        }
    }
}
