//! Services of the shop that write as widespread servers and loggers do.
//!
//! Their lines name their own time. The shop has no calendar, so a line has a mark in that place
//! until it is pushed.

use std::borrow::Cow;

use fastrand::Rng;
use tailwater_model::Timestamp;

use super::shop::{DemoLine, pick};

/// Each mark, and the format of the time that replaces it.
const TIME_MARKS: [(&str, &str); 3] =
    [("<iso>", "%Y-%m-%dT%H:%M:%S%.3fZ"), ("<common>", "%d/%b/%Y:%H:%M:%S +0000"), ("<epoch>", "%s%3f")];
/// One of this many lines of a service is an error that has nothing to do with the incident.
const LINES_PER_ERROR: u32 = 70;

const LABEL_TRACE: &str = "java.lang.IllegalStateException: carrier has no label for this postcode
\tat shop.shipping.CarrierClient.label(CarrierClient.java:64)
\tat shop.shipping.ParcelService.dispatch(ParcelService.java:112)
\tat java.base/java.lang.Thread.run(Thread.java:1583)";

/// A stack trace as a string of JSON has it.
const SEARCH_TRACE: &str = concat!(
    r"Error: connect ECONNREFUSED 10.0.4.17:9200\n",
    r"    at TCPConnectWrap.afterConnect [as oncomplete] (node:net:1611:16)\n",
    r"    at IndexClient.request (/app/src/index-client.js:73:11)\n",
    r"    at process.processTicksAndRejections (node:internal/process/task_queues:105:5)\n",
    r"    at async ProductSearch.find (/app/src/product-search.js:41:20)\n",
    r"    at async Object.handler (/app/src/routes/search.js:18:22)",
);

const INVOICE_TRACE: &str = concat!(
    r"System.IO.IOException: The font file is locked\n",
    r"   at Shop.Invoices.PdfWriter.Open(String path) in /src/PdfWriter.cs:line 52\n",
    r"   at Shop.Invoices.Renderer.Render(Invoice invoice) in /src/Renderer.cs:line 31",
);

/// Returns the text with this time in place of its mark.
pub(super) fn with_time(text: &str, time: Timestamp) -> Cow<'_, str> {
    let Some((mark, format)) = TIME_MARKS.into_iter().find(|(mark, _)| text.contains(mark)) else {
        return Cow::Borrowed(text);
    };

    let time = jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default();
    Cow::Owned(text.replacen(mark, &time.strftime(format).to_string(), 1))
}

/// Returns a line of one of the services.
pub(super) fn service_line(random: &mut Rng) -> DemoLine {
    let is_error = random.u32(..LINES_PER_ERROR) == 0;
    match random.u32(..11) {
        0..4 => nginx(random, is_error),
        4..6 => spring(random, is_error),
        6..8 => pino(random, is_error),
        8..10 => serilog(random, is_error),
        _ => without_level(random),
    }
}

fn nginx(random: &mut Rng, is_error: bool) -> DemoLine {
    let (path, status) = match random.u32(..20) {
        _ if is_error => (format!("/images/{}.webp", random.u32(1000..9999)), 504),
        0 => ("/favicon.png".to_owned(), 404),
        1..5 => ("/assets/shop.css".to_owned(), 304),
        5..12 => (pick(random, &["/", "/cart", "/offers"]).to_owned(), 200),
        _ => (format!("/products/{}", random.u32(1000..9999)), 200),
    };

    let client = random.u8(1..255);
    let size = if status == 200 { random.u32(2000..60_000) } else { 0 };
    let agent = pick(random, &["Mozilla/5.0 (X11; Linux x86_64)", "Mozilla/5.0 (iPhone)", "curl/8.11.1"]);
    let text = format!(r#"198.51.100.{client} - - [<common>] "GET {path} HTTP/1.1" {status} {size} "-" "{agent}""#);
    DemoLine::new(random, "storefront", text)
}

fn spring(random: &mut Rng, is_error: bool) -> DemoLine {
    let parcel = random.u32(100_000..999_999);
    let (level, message) = if is_error {
        ("ERROR", format!("Could not dispatch parcel {parcel}\n{LABEL_TRACE}"))
    } else {
        (" INFO", format!("Parcel {parcel} {}", pick(random, &["packed", "handed to the carrier", "delivered"])))
    };

    let thread = random.u32(1..9);
    let trace = format!("{:032x}-{:016x}", random.u128(..), random.u64(..));
    let text =
        format!("<iso> {level} 1 --- [nio-8080-exec-{thread}] [{trace}] shop.shipping.ParcelService : {message}");
    DemoLine::new(random, "shipping", text)
}

fn pino(random: &mut Rng, is_error: bool) -> DemoLine {
    let (level, fields) = if is_error {
        let error =
            format!(r#"{{"type":"Error","message":"connect ECONNREFUSED 10.0.4.17:9200","stack":"{SEARCH_TRACE}"}}"#);
        (50, format!(r#""err":{error},"msg":"search failed""#))
    } else {
        let term = pick(random, &["kettle", "lamp", "notebook", "umbrella"]);
        (30, format!(r#""term":"{term}","hits":{},"msg":"search answered""#, random.u32(..200)))
    };

    let mut line = DemoLine::new(random, "search", String::new());
    let head = format!(r#""level":{level},"time":<epoch>,"pid":1,"hostname":"{}""#, line.pod);
    line.text = format!(r#"{{{head},"reqId":"req-{}",{fields}}}"#, random.u32(100_000..999_999));
    line
}

fn serilog(random: &mut Rng, is_error: bool) -> DemoLine {
    let fields = if is_error {
        format!(r#""@mt":"Invoice {{InvoiceId}} was not rendered","@l":"Error","@x":"{INVOICE_TRACE}""#)
    } else {
        format!(r#""@mt":"Invoice {{InvoiceId}} rendered in {{Elapsed}} ms","Elapsed":{}"#, random.u32(40..900))
    };

    let invoice = random.u32(10_000..99_999);
    let text = format!(r#"{{"@t":"<iso>",{fields},"@tr":"{:032x}","InvoiceId":{invoice}}}"#, random.u128(..));
    DemoLine::new(random, "invoices", text)
}

/// Returns the output of a script.
fn without_level(random: &mut Rng) -> DemoLine {
    let table = pick(random, &["orders", "products", "carts"]);
    let text = format!("exported {} rows of {table}", random.u32(10..5000));
    DemoLine::new(random, "worker", text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_become_the_time_of_the_push() {
        let at = |text| with_time(text, Timestamp(1_700_000_000_045_000_000));

        assert_eq!(at("<iso> up"), "2023-11-14T22:13:20.045Z up");
        assert_eq!(at("[<common>]"), "[14/Nov/2023:22:13:20 +0000]");
        assert_eq!(at(r#"{"time":<epoch>}"#), r#"{"time":1700000000045}"#);
    }
}
