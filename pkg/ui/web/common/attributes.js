// The structured metadata of a line, by where it comes from. The API does not tell the attributes
// of an OTLP record from those of its resource, so OpenTelemetry's conventional names do.

/** @import { Labels } from './line.js' */

/** @param {string[]} patterns */
const anyOf = (patterns) => new RegExp(`^(${patterns.join('|')})$`);

/** Attributes of the sender that seldom explain a line, and OTLP's own fields. */
const TECHNICAL = anyOf([
  '(telemetry_(sdk|distro|auto)|webengine|process_(runtime|executable|command|parent))(_.*)?',
  'process_(pid|owner)|os_(type|name|version|description|build_id)|host_(arch|id|type|ip|mac|(cpu|image)_.*)',
  'scope_(name|version)|otel(ServiceName|TraceSampled)|(scope_)?dropped_attributes_count|(k8s_\\w+|pod)_uid',
  'observed_timestamp|severity_(text|number)|flags|log_(iostream|file_.*|record_.*)|logtag|__\\w+__',
]);
const SENDER = anyOf([
  '(k8s|kubernetes|cloud|faas|device|browser|aws_(ecs|eks|log))_.*|service_(name|namespace|version|instance_id)',
  'deployment_environment(_name)?|host_name|container_(id|name|runtime|image_.*)|pod|restart|filename|line',
]);
const TRACE = /^(otel|dd_)?(trace|span|parent_?span)_?id$|^trace_?(flags|parent)$/i;

/** @typedef {'line' | 'trace' | 'sender' | 'technical'} Origin */

/**
 * @param {string} name
 * @returns {Origin}
 */
export function originOf(name) {
  if (TRACE.test(name)) return 'trace';
  if (TECHNICAL.test(name)) return 'technical';
  return SENDER.test(name) ? 'sender' : 'line';
}

/**
 * Lines repeat few names, and every search asks for each of them.
 * @type {Map<string, boolean>}
 */
const ownNames = new Map();
const MAX_OWN_NAMES = 10_000;

/** @param {string} name */
function isOwn(name) {
  if (ownNames.size > MAX_OWN_NAMES) ownNames.clear();
  if (!ownNames.has(name)) ownNames.set(name, ['line', 'trace'].includes(originOf(name)));
  return ownNames.get(name);
}

/**
 * The attributes of the record itself, with the IDs of its trace.
 * @param {Labels | null} metadata
 */
export const attributesOf = (metadata) => Object.entries(metadata ?? {}).filter(([name]) => isOwn(name));

/**
 * The names of the attributes of some lines.
 * @param {{ metadata: Labels | null }[]} lines
 */
export const attributeNames = (lines) => [
  ...new Set(lines.flatMap(({ metadata }) => attributesOf(metadata).map(([name]) => name))),
];
