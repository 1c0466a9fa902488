import { html } from '../../lib/preact.js';
import { count } from '../../core/format.js';
import { InternalSwitch, showsInternal } from '../../parts/filter.js';

/**
 * States that a list omits internal keys.
 * @param {{hidden?: number, more?: boolean}} props more means that the list is incomplete.
 */
export const InternalKeys = ({ hidden = 0, more }) => (hidden > 0 || showsInternal()) && html`
  <p class="list-note">
    <span class="grow">
      ${hidden > 0 && `Hidden: ${more ? 'at least ' : ''}${count(hidden, 'internal key')} of locks, queues and services.`}
    </span>
    <${InternalSwitch} label="Internal keys" />
  </p>`;
