// Entry of the worker that runs a user's regular expression.

import { matchTexts } from './common/match.js';

addEventListener('message', ({ data }) => postMessage(matchTexts(data)));
