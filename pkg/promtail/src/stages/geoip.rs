//! The stage `geoip`: labels and values from a database in MaxMind's format.

use std::fmt;
use std::io::Write as _;
use std::net::IpAddr;

use maxminddb::PathElement::{self, IndexFromEnd, Key};
use maxminddb::Reader;
use serde::de::{self, Deserialize, Deserializer, Visitor};

use super::{BoxedStage, Scope, change};
use crate::config::item::Item;

#[derive(Clone, Copy)]
enum Kind {
    Text,
    Number,
}

/// A number of any type. Writers of databases choose the type, often the smallest that fits.
enum Number {
    Signed(i64),
    Unsigned(u128),
    Float(f32),
    Double(f64),
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signed(number) => number.fmt(f),
            Self::Unsigned(number) => number.fmt(f),
            Self::Float(number) => number.fmt(f),
            Self::Double(number) => number.fmt(f),
        }
    }
}

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The reader refuses a request for one type if the database has another.
        deserializer.deserialize_any(NumberVisitor)
    }
}

struct NumberVisitor;

impl Visitor<'_> for NumberVisitor {
    type Value = Number;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number")
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Number, E> {
        Ok(Number::Signed(number))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Number, E> {
        Ok(Number::Unsigned(number.into()))
    }

    fn visit_u128<E: de::Error>(self, number: u128) -> Result<Number, E> {
        Ok(Number::Unsigned(number))
    }

    fn visit_f32<E: de::Error>(self, number: f32) -> Result<Number, E> {
        Ok(Number::Float(number))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Number, E> {
        Ok(Number::Double(number))
    }
}

type Field = (&'static str, Kind, &'static [PathElement<'static>]);

const CITY: [Field; 10] = [
    ("geoip_city_name", Kind::Text, &[Key("city"), Key("names"), Key("en")]),
    ("geoip_country_name", Kind::Text, &[Key("country"), Key("names"), Key("en")]),
    ("geoip_continent_name", Kind::Text, &[Key("continent"), Key("names"), Key("en")]),
    ("geoip_continent_code", Kind::Text, &[Key("continent"), Key("code")]),
    ("geoip_location_latitude", Kind::Number, &[Key("location"), Key("latitude")]),
    ("geoip_location_longitude", Kind::Number, &[Key("location"), Key("longitude")]),
    ("geoip_postal_code", Kind::Text, &[Key("postal"), Key("code")]),
    ("geoip_timezone", Kind::Text, &[Key("location"), Key("time_zone")]),
    ("geoip_subdivision_name", Kind::Text, &[Key("subdivisions"), IndexFromEnd(0), Key("names"), Key("en")]),
    ("geoip_subdivision_code", Kind::Text, &[Key("subdivisions"), IndexFromEnd(0), Key("iso_code")]),
];
const ASN: [Field; 2] = [
    ("geoip_autonomous_system_number", Kind::Number, &[Key("autonomous_system_number")]),
    ("geoip_autonomous_system_organization", Kind::Text, &[Key("autonomous_system_organization")]),
];

pub(super) fn parse(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let file = item.keys("db source db_type").get("db");
    item.get("source").required();
    item.get("db_type").required();

    let source = scope.source(&item.get("source"), "no address is looked up");
    let path = file.required()?;
    let reader = file.check(Reader::open_readfile(path).map_err(|error| format!("cannot read {path}: {error}")));
    let fields: &[Field] = if item.get("db_type").choice(&["city", "asn"])? == "city" { &CITY } else { &ASN };
    scope.values.extend(fields.iter().map(|(name, ..)| (*name).to_owned()));

    let source = source?;
    let reader = reader?;
    change(move |record, shared| {
        let address: IpAddr = str::from_utf8(record.value(&source)?).ok()?.parse().ok()?;
        let found = reader.lookup(address.to_canonical()).ok()?;
        let out = &mut shared.scratch;

        for (name, kind, path) in fields {
            out.clear();
            let written = match kind {
                Kind::Text => found.decode_path::<&str>(path).ok().flatten().map(|text| write!(out, "{text}")),
                Kind::Number => found.decode_path::<Number>(path).ok().flatten().map(|number| write!(out, "{number}")),
            };

            if written.is_some() && !out.is_empty() {
                let value = record.set_value_text(name, out);
                record.set_label(name, value);
            }
        }
        Some(())
    })
}
