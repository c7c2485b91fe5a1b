// Entry of the small charts above the lines. They share the code of the screen Chart.

import { ChartTile } from './explore/tile.js';

/** @param {ConstructorParameters<typeof ChartTile>} parts */
export const chartTile = (...parts) => new ChartTile(...parts);
