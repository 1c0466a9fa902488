import { html, useId, useLayoutEffect, useRef, useState } from '../lib/preact.js';
import { useAction } from '../core/query.js';
import { useClusterName } from '../core/session.js';
import { Commands } from './copy.js';
import { Icon } from './icon.js';
import { Problem } from './notices.js';

/**
 * A modal dialog, which is open as long as the component exists. Without onClose, the user cannot
 * close it.
 * @param {{title: string, wide?: boolean, onClose?: () => void, children: Children}} props
 */
export function Dialog({ title, wide, onClose, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const id = useId();
  useLayoutEffect(() => {
    const opener = document.activeElement;
    const dialog = element.current;
    dialog?.showModal();
    /** @type {HTMLElement | null | undefined} */ (dialog?.querySelector('input, select'))?.focus();
    return () => {
      dialog?.close();
      if (opener instanceof HTMLElement) opener.focus();
    };
  }, []);
  const closed = () => (onClose ? onClose() : element.current?.showModal());
  return html`
    <dialog ref=${element} class=${wide ? 'wide' : ''} aria-labelledby=${id} onClose=${() => element.current && closed()}>
      <header>
        <h2 id=${id}>${title}</h2>
        ${onClose && html`
          <button type="button" class="icon-button" aria-label="Close" onClick=${onClose}><${Icon} name="close" /></button>`}
      </header>
      ${children}
    </dialog>`;
}

/**
 * @typedef {object} ConfirmProps
 * @property {string} title
 * @property {string} verb The label of the button.
 * @property {() => Promise<unknown>} run Makes the change. The dialog remains open after an error.
 * @property {() => void} onClose
 * @property {Equivalent | false} [equivalent] It is missing if no command has the same result.
 * @property {boolean} [danger]
 * @property {boolean} [wide]
 * @property {boolean} [disabled]
 * @property {Children} children
 */

// A double click or a held key would confirm a preview that has only just appeared.
const ignoreSecondClick = (/** @type {MouseEvent} */ event) => void (event.detail > 1 && event.preventDefault());
const ignoreHeldEnter = (/** @type {KeyboardEvent} */ event) => void (event.repeat && event.key === 'Enter' && event.preventDefault());

/**
 * A dialog that describes a change, and makes it after the user has agreed.
 * @param {ConfirmProps} props
 */
export function Confirm({ title, verb, run, onClose, equivalent, danger, wide, disabled, children }) {
  const action = useAction(title);
  const cluster = useClusterName();
  /** @param {Event} event */
  function onSubmit(event) {
    event.preventDefault();
    if (!disabled) action.run(() => run().then(onClose));
  }
  return html`
    <${Dialog} title=${title} wide=${wide} onClose=${onClose}>
      <form onSubmit=${onSubmit} onKeyDown=${ignoreHeldEnter}>
        <div class="dialog-body stack">
          ${children}
          <${Problem} error=${action.error} />
          ${equivalent && html`<${Commands} ...${equivalent} />`}
        </div>
        <footer>
          <span class="grow cut muted">Cluster <strong>${cluster}</strong></span>
          <button type="button" onClick=${onClose}>${action.busy ? 'Do not wait' : 'Cancel'}</button>
          <button class=${danger ? 'danger' : 'primary'} disabled=${disabled} aria-busy=${action.busy} onClick=${ignoreSecondClick}>
            ${verb}
          </button>
        </footer>
      </form>
    <//>`;
}

/**
 * Returns the open dialog of a component, and a function that opens one. The dialog keeps the data
 * that the user has seen, and remains open if a live update removes the row with its button.
 * @returns {[Children, (component: import('preact').ComponentType<any>, props?: object) => void]}
 */
export function useDialog() {
  const [dialog, setDialog] = useState(/** @type {Children} */ (null));
  return [dialog, (component, props) => {
    const onClose = () => setDialog((/** @type {Children} */ open) => (open === own ? null : open)); // a slow change can end late
    /** @type {Children} */
    const own = html`<${component} ...${props} onClose=${onClose} />`;
    setDialog(own);
  }];
}

/**
 * A text field with a label. A note states what the text means. A problem replaces the note, and
 * blocks the form.
 * @param {{label: string, hint?: string, note?: string, problem?: string, value: string, onValue:
 *   (value: string) => void,
 *   [attribute: string]: unknown}} props
 */
export function Field({ label, hint, note, problem, value, onValue, ...attributes }) {
  const id = useId();
  const validate = (/** @type {HTMLInputElement | null} */ input) => input?.setCustomValidity(problem ? `${label}: ${problem}` : '');
  return html`
    <div>
      <label class="field">
        <span>${label}${hint && html` <span class="muted">${hint}</span>`}</span>
        <input ref=${validate} value=${value} spellcheck=${false} autocapitalize="off" autocomplete="off" ...${attributes}
          aria-invalid=${Boolean(problem)} aria-describedby=${id} onInput=${(/** @type {Event} */ event) => onValue(valueOf(event))} />
      </label>
      <p id=${id} class="field-note ${problem ? 'bad' : 'plain'}">${problem || note}</p>
    </div>`;
}

/** @param {{onFile: (file: File | undefined) => void}} props */
export function FileField({ onFile }) {
  const inputOf = (/** @type {Event} */ event) => /** @type {HTMLInputElement} */ (event.currentTarget);
  /**
   * Browsers report no change if the user corrects a file and chooses it again.
   * @param {Event} event
   */
  function forget(event) {
    inputOf(event).value = '';
    onFile(undefined);
  }
  return html`
    <label class="field"><span>File</span>
      <input type="file" onClick=${forget} onChange=${(/** @type {Event} */ event) => onFile(inputOf(event).files?.[0])} />
    </label>`;
}

/** Returns the value of the input or selection that has caused an event. @param {Event} event */
export const valueOf = (event) => /** @type {HTMLInputElement} */ (event.currentTarget).value;
