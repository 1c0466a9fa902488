// Fills a cluster with data for every view.

import { once } from 'node:events';
import { createServer } from 'node:http';

const settings = {
  listen: ':8080', workers: 16, database: { host: 'db-1.internal', port: 5432, pool: 40, timeout: '3s' },
  features: { express_checkout: true, gift_cards: false }, regions: ['eu-west', 'us-east'],
};

/**
 * Adds a job to a queue without waiting jobs, and brings it into a state: waiting, running,
 * delayed, dead or done.
 */
export async function addJob(cluster, queue, data, state = 'waiting') {
  const name = encodeURIComponent(queue);
  const { id } = await cluster.api('POST', `queues/${name}`, { data });
  if (state === 'waiting') return id;
  const claim = `queue-claims/${name}?lease=${(await cluster.api('POST', 'leases?ttl=1h')).id}`;
  await cluster.api('POST', claim);
  const failure = { dead: 'max-attempts=1', delayed: 'retry-delay=1h&max-retry-delay=1h' }[state];
  if (failure) await cluster.api('PATCH', `${claim}&${failure}`, { reason: 'exit code 1' });
  if (state === 'done') await cluster.api('DELETE', claim);
  return id;
}

export async function addSampleData(cluster) {
  const keys = {
    'app/checkout/config.json': JSON.stringify(settings, null, 2), 'app/checkout/db-password': 'sample', 'app/checkout/log-level': 'info',
    'app/gateway/routes.yaml': '# Public routes\nroutes:\n  - path: /cart\n    service: checkout\n    timeout: 5s\n',
    'app/gateway/rate-limit': '{"per_second":200,"burst":400}',
    'app/gateway/icon.png': Buffer.from('89504e470d0a1a0a0000000d49484452', 'hex'),
    'app/search/replicas': '3', 'flags/dark-launch': 'true', 'flags/new-search': '{"percent":25}', 'flags/old-banner': 'false',
  };
  for (const [key, value] of Object.entries(keys)) await cluster.put(key, value);
  const hosts = Array.from({ length: 120 }, (_, i) =>
    ({ put: `hosts/web-${String(i).padStart(3, '0')}`, value: `{"cores":${4 + i % 4 * 4}}` }));
  await cluster.api('POST', 'txn', { then: hosts });
  const environments = {
    'staging/db-host': 'db-test', 'staging/log-level': 'info', 'staging/pool': '50', 'staging/retries': '3', 'staging/timeout': '5s',
    'prod/db-host': 'db-1', 'prod/log-level': 'info', 'prod/pool': '20', 'prod/legacy-mode': 'on',
  };
  await cluster.api('POST', 'txn', { then: Object.entries(environments).map(([put, value]) => ({ put, value })) });
  const changed = JSON.stringify({ ...settings, workers: 24, database: { ...settings.database, pool: 60 } }, null, 2);
  await cluster.run(['put', 'app/checkout/config.json', changed, '--message', 'More workers for the sale']);
  await cluster.api('DELETE', 'keys/flags/old-banner');

  const instance = createServer((request, response) =>
    response.writeHead(request.url === '/livez' ? 200 : 503, { Connection: 'close' }).end());
  await once(instance.listen(0, '127.0.0.1').unref(), 'listening');
  const { port } = instance.address();
  await cluster.api('PUT', 'services/checkout/checkout-1',
    { address: '127.0.0.1', port, tags: ['v2'], check: { url: '/livez', interval: '1s' } });
  await cluster.api('PUT', 'services/checkout/checkout-2', {
    address: '127.0.0.1', port, tags: ['v2', 'canary'], check: { url: '/readyz', interval: '1s' },
  });
  await cluster.api('PUT', 'services/search?ttl=1h', { address: '127.0.0.1', port, meta: { zone: 'a' } });

  await cluster.api('POST', 'locks/deploy?ttl=1h&owner=release-job');
  cluster.api('POST', 'locks/deploy?ttl=1h&wait=1h&owner=hotfix-job').catch(() => {}); // waits until the cluster stops
  await cluster.api('POST', 'locks/downloads?ttl=30m&slots=3&owner=mirror');

  for (const [i, state] of ['dead', 'dead', 'delayed', 'running', 'waiting'].entries()) {
    await addJob(cluster, 'invoices', `{"order":${4711 + i},"format":"pdf"}`, state);
  }
  await addJob(cluster, 'thumbnails', 'images/42.png');

  await cluster.run(['role', 'add', 'checkout']);
  await cluster.run(['role', 'grant', 'checkout', 'readwrite', 'app/checkout/', '--prefix']);
  await cluster.run(['user', 'add', 'deployer', '--no-password']);
  await cluster.run(['user', 'grant', 'deployer', 'checkout']);
  await cluster.api('POST', 'auth/tokens', { name: 'gateway', ttl_ms: 30 * 86_400_000, permissions: [{ access: 'read', prefix: 'app/' }] });
}
