// The logo, and the icons. Each icon is one stroked path in a square of 24.
import { html } from './lib.js';

const RING = 'M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0';
const PATHS = {
  overview: 'M4 4h6v8H4zM14 4h6v4h-6zM14 12h6v8h-6zM4 16h6v4H4z',
  timeline: `${RING}M12 7v5l3 2`,
  queues: 'M3 7h18v10H3zM8 7v10M12 7v10M16 7v10',
  failures: 'M12 4l9 16H3zM12 10v4M12 17v.1',
  retries: 'M20 13a8 8 0 1 1-1-5M20 3v5h-5',
  connections: 'M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4',
  channels: 'M4 8h16l-4-4M20 16H4l4 4',
  consumers: 'M12 4v10M8 10l4 4l4-4M4 14v6h16v-6',
  exchanges: 'M3 12h6l5-6h7M9 12l5 6h7M18 3l3 3l-3 3M18 15l3 3l-3 3',
  policies: 'M4 7h16M4 17h16M9 4v6M15 14v6',
  links: 'M9 7H7a5 5 0 0 0 0 10h2M15 7h2a5 5 0 0 1 0 10h-2M8 12h8',
  schedules: 'M4 6h16v14H4zM4 11h16M8 3v5M16 3v5',
  vhosts: 'M12 4l9 5l-9 5l-9-5zM3 15l9 5l9-5',
  users: 'M8 8a4 4 0 1 0 8 0a4 4 0 1 0-8 0M4 21c1-7 15-7 16 0',
  cluster: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h.1M8 17h.1',
  logs: 'M5 3h14v18H5zM9 8h6M9 12h6M9 16h3',
  hidden: 'M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3',
  menu: 'M4 6h16M4 12h16M4 18h16',
  search: 'M4 11a7 7 0 1 0 14 0a7 7 0 1 0-14 0M16 16l5 5',
};

export const Icon = ({ name }) => html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;

export const Logo = () => html`<span class="logo" />`;
