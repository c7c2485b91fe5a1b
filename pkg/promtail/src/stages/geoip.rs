//! The stage `geoip`: labels and values from a database in MaxMind's format.

use std::io::Write as _;
use std::net::IpAddr;

use maxminddb::PathElement::{self, IndexFromEnd, Key};
use maxminddb::Reader;

use super::{BoxedStage, Scope, change};
use crate::config::item::Item;

#[derive(Clone, Copy)]
enum Kind {
    Text,
    Coordinate,
    Number,
}

type Field = (&'static str, Kind, &'static [PathElement<'static>]);

const CITY: [Field; 10] = [
    ("geoip_city_name", Kind::Text, &[Key("city"), Key("names"), Key("en")]),
    ("geoip_country_name", Kind::Text, &[Key("country"), Key("names"), Key("en")]),
    ("geoip_continent_name", Kind::Text, &[Key("continent"), Key("names"), Key("en")]),
    ("geoip_continent_code", Kind::Text, &[Key("continent"), Key("code")]),
    ("geoip_location_latitude", Kind::Coordinate, &[Key("location"), Key("latitude")]),
    ("geoip_location_longitude", Kind::Coordinate, &[Key("location"), Key("longitude")]),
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
                Kind::Coordinate => found.decode_path::<f64>(path).ok().flatten().map(|number| write!(out, "{number}")),
                Kind::Number => found.decode_path::<u32>(path).ok().flatten().map(|number| write!(out, "{number}")),
            };

            if written.is_some() && !out.is_empty() {
                let value = record.set_value_text(name, out);
                record.set_label(name, value);
            }
        }
        Some(())
    })
}
