import { html, render } from './lib/preact.js';
import { followCluster } from './core/session.js';
import { finishSSO } from './core/sso.js';
import { App } from './shell/app.js';

finishSSO().then(followCluster);
render(html`<${App} />`, document.body);
