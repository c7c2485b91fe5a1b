//! Metadata queries: labels, their values, series and statistics.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tailwater_logql::ast::Matcher;
use tailwater_logql::matchers::Matchers;
use tailwater_model::{Labels, TenantId, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{LabelsRequest, Partial, ReadScope, SeriesRequest, Stats, add_warnings};

use crate::query::logs::{TENANT_LABEL, stream_with_tenant, tenants_of};
use crate::{Error, Querier, run_stoppable};

/// Streams and time range of a metadata query.
#[derive(Clone, Debug)]
pub struct MetaRequest {
    /// Tenants whose streams are queried.
    pub views: Views,
    /// Streams that match any of these selectors. Empty: all streams.
    pub selectors: Vec<Vec<Matcher>>,
    /// Earliest timestamp, inclusive.
    pub start: Timestamp,
    /// Latest timestamp, inclusive.
    pub end: Timestamp,
}

/// A tenant with the selectors that apply to it. Empty: all streams.
type TenantSelectors = (TenantId, Vec<Arc<Matchers>>);

impl Querier {
    /// Returns label names, or the values of the label `name`, sorted and unique.
    ///
    /// # Errors
    /// A selector does not compile, or an ingester is unavailable.
    pub fn labels<'a>(
        &'a self,
        request: &'a MetaRequest,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Partial<Vec<String>>, Error>> {
        Box::pin(async move {
            let is_multi_tenant = request.views.tenants().as_slice().len() > 1;
            let (mut found, mut warnings) = (BTreeSet::new(), Vec::new());
            for (tenant, selectors) in request.selectors_by_tenant().await? {
                if is_multi_tenant && name.is_none() {
                    found.insert(TENANT_LABEL.to_owned());
                }
                if is_multi_tenant && name == Some(TENANT_LABEL) {
                    found.insert(tenant.as_str().to_owned());
                    continue;
                }
                let name = match name {
                    Some(n) if is_multi_tenant && n == "original___tenant_id__" => Some(TENANT_LABEL),
                    other => other,
                };
                let selectors =
                    if selectors.is_empty() { vec![None] } else { selectors.into_iter().map(Some).collect() };
                for matchers in selectors {
                    let reader_request = LabelsRequest {
                        view: request.views.of(&tenant),
                        scope: ReadScope::All,
                        matchers,
                        start: request.start,
                        end: request.end,
                        name: name.map(ToOwned::to_owned),
                    };
                    let responses = self
                        .query_all(&tenant, |reader, scope| {
                            reader.labels(LabelsRequest { scope, ..reader_request.clone() })
                        })
                        .await?;
                    add_warnings(&mut warnings, responses.warnings);
                    for part in responses.values {
                        found.extend(part.into_value(&mut warnings));
                    }
                }
            }
            Ok(Partial { value: found.into_iter().collect(), warnings })
        })
    }

    /// Returns the labels of the matching streams, sorted and unique.
    ///
    /// # Errors
    /// As [`Querier::labels`].
    pub fn series<'a>(&'a self, request: &'a MetaRequest) -> BoxFuture<'a, Result<Partial<Vec<Labels>>, Error>> {
        Box::pin(async move {
            let is_multi_tenant = request.views.tenants().as_slice().len() > 1;
            let (mut found, mut warnings) = (BTreeSet::new(), Vec::new());
            for (tenant, matchers) in request.selectors_by_tenant().await? {
                let reader_request = SeriesRequest {
                    view: request.views.of(&tenant),
                    scope: ReadScope::All,
                    matchers,
                    start: request.start,
                    end: request.end,
                };
                let streams = self.streams(&reader_request, &mut warnings).await?;
                found.extend(
                    streams.into_iter().map(|s| if is_multi_tenant { stream_with_tenant(&s, &tenant) } else { s }),
                );
            }
            Ok(Partial { value: found.into_iter().collect(), warnings })
        })
    }

    /// Returns the size of the matching streams.
    ///
    /// # Errors
    /// As [`Querier::labels`].
    pub fn stats<'a>(&'a self, request: &'a MetaRequest) -> BoxFuture<'a, Result<Partial<Stats>, Error>> {
        Box::pin(async move {
            let (mut sum, mut warnings) = (Stats::default(), Vec::new());
            for (tenant, matchers) in request.selectors_by_tenant().await? {
                let reader_request = SeriesRequest {
                    view: request.views.of(&tenant),
                    scope: ReadScope::All,
                    matchers,
                    start: request.start,
                    end: request.end,
                };
                let responses = self
                    .query_all(&tenant, |reader, scope| reader.stats(SeriesRequest { scope, ..reader_request.clone() }))
                    .await?;
                add_warnings(&mut warnings, responses.warnings);
                let has_several_parts = responses.values.len() > 1;
                for part in responses.values {
                    let stats = part.into_value(&mut warnings);
                    sum.streams += if has_several_parts { 0 } else { stats.streams };
                    sum.chunks += stats.chunks;
                    sum.bytes += stats.bytes;
                    sum.entries += stats.entries;
                }
                if has_several_parts {
                    // A stream may be in several logs and in blocks.
                    sum.streams += self.streams(&reader_request, &mut warnings).await?.len() as u64;
                }
            }
            Ok(Partial { value: sum, warnings })
        })
    }

    /// Returns the unique streams of a tenant.
    pub(crate) async fn streams(
        &self,
        request: &SeriesRequest,
        warnings: &mut Vec<String>,
    ) -> Result<BTreeSet<Labels>, Error> {
        let responses = self
            .query_all(request.view.tenant(), |reader, scope| reader.series(SeriesRequest { scope, ..request.clone() }))
            .await?;
        add_warnings(warnings, responses.warnings);
        Ok(responses.values.into_iter().flat_map(|part| part.into_value(warnings)).collect())
    }
}

impl MetaRequest {
    /// Compiles the selectors for each tenant that they match. Tenants that match none are omitted.
    pub(crate) async fn selectors_by_tenant(&self) -> Result<Vec<TenantSelectors>, Error> {
        let request = self.clone();
        run_stoppable(move |_| request.compile()).await
    }

    fn compile(&self) -> Result<Vec<TenantSelectors>, Error> {
        let tenants = self.views.tenants().as_slice();
        if tenants.len() == 1 || self.selectors.is_empty() {
            let compiled = self.selectors.iter().map(|s| Matchers::new(s).map(Arc::new));
            let compiled = compiled.collect::<Result<Vec<_>, _>>()?;
            return Ok(tenants.iter().map(|t| (t.clone(), compiled.clone())).collect());
        }
        let mut all: Vec<TenantSelectors> = Vec::new();
        for selector in &self.selectors {
            let (rest, tenants) = tenants_of(selector, self.views.tenants())?;
            let matchers = Arc::new(Matchers::new(&rest)?);
            for tenant in tenants {
                match all.iter_mut().find(|(t, _)| *t == tenant) {
                    Some((_, compiled)) => compiled.push(Arc::clone(&matchers)),
                    None => all.push((tenant, vec![Arc::clone(&matchers)])),
                }
            }
        }
        Ok(all)
    }
}
