import { html, render } from './lib/preact.js';
import { followCluster } from './core/session.js';
import { App } from './shell/app.js';

followCluster();
render(html`<${App} />`, document.body);
