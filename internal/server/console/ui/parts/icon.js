import { html } from '../lib/preact.js';

/** The outlines on a grid of 16 by 16. @type {Record<string, string>} */
const paths = {
  overview: 'M1.5 8.5h3L6.5 3l3 10 2-4.5h3',
  keys: 'M7.5 8.5 14 2m-2.5 2.5 2 2M8 11a3 3 0 1 1-6 0 3 3 0 0 1 6 0',
  history: 'M2.3 6.2A6 6 0 1 1 2 8.5M2 2.5v3.7h3.7M8 5v3.3l2.2 1.4',
  services: 'M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.5m-.5 6.5h.5',
  queues: 'M2 9.5 4 3h8l2 6.5V13H2zM2 9.5h3.5l1 1.5h3l1-1.5H14',
  locks: 'M3 7h10v7H3zM5.2 7V4.8a2.8 2.8 0 0 1 5.6 0V7M8 9.8v1.5',
  leases: 'M4 2h8M4 14h8M5 2c0 4.5 6 7.5 6 12M11 2c0 4.5-6 7.5-6 12',
  callers: 'M10.7 5a2.7 2.7 0 1 1-5.4 0 2.7 2.7 0 0 1 5.4 0M2.5 14c0-5.3 11-5.3 11 0',
  permissions: 'M8 1.7 13.5 3.7V8c0 3-2.3 5.2-5.5 6.4C4.8 13.2 2.5 11 2.5 8V3.7zM5.7 8l1.7 1.7 3-3.3',
  folder: 'M1.8 3.3h4.3l1.5 1.7h6.6v7.7H1.8z',
  file: 'M3.5 1.8H9l3.5 3.5v8.9h-9zM9 1.8v3.5h3.5',
  chevron: 'm6 4 4 4-4 4',
  back: 'M10 4 6 8l4 4',
  search: 'm10.5 10.5 3.5 3.5M12 7A5 5 0 1 1 2 7a5 5 0 0 1 10 0',
  plus: 'M8 3v10M3 8h10',
  close: 'm4 4 8 8m0-8-8 8',
  copy: 'M5.5 5.5H14V14H5.5zM10.5 3V2H2v8.5h1',
  edit: 'm2.5 13.5.7-3.2L11 2.5 13.5 5l-7.8 7.8zM9.5 4 12 6.5',
  undo: 'M5.5 3 2.5 6l3 3M2.5 6H10a3.5 3.5 0 0 1 0 7H6',
  check: 'm3.5 8.5 3 3 6-7',
  good: 'm5.3 8.2 1.9 1.9 3.6-4M14.5 8a6.5 6.5 0 1 1-13 0 6.5 6.5 0 0 1 13 0',
  warn: 'M8 2 14.7 13.5H1.3zM8 6.5v3m0 2v.1',
  bad: 'M8 4.7v3.8m0 2.5v.1M14.5 8a6.5 6.5 0 1 1-13 0 6.5 6.5 0 0 1 13 0',
  info: 'M8 7.5v3.8M8 5v.1M14.5 8a6.5 6.5 0 1 1-13 0 6.5 6.5 0 0 1 13 0',
  theme: 'M13.8 9.5A6 6 0 1 1 6.5 2.2a4.9 4.9 0 0 0 7.3 7.3',
  exit: 'M6.5 2.5h-4v11h4M10.5 5l3 3-3 3m3-3H6',
  code: 'M5 4.5 1.5 8 5 11.5m6-7L14.5 8 11 11.5',
};

/** A decoration, which screen readers skip. @param {{name: string}} props */
export const Icon = ({ name }) => html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${paths[name]} /></svg>`;
