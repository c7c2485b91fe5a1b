export { TailwaterClient, TailwaterClient as LogFleetClient } from './client.js';
export { TailwaterError } from './errors.js';
