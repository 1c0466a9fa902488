// Recognizes, checks and indents JSON and YAML. No function converts numbers, so large ones keep their digits.

/** @typedef {{message: string, at: number}} SyntaxProblem */

/** @param {string} text @returns {SyntaxProblem | undefined} */
function checkJSON(text) {
  try {
    JSON.parse(text.replace(/^\ufeff/, ' '));
    return undefined;
  } catch (error) {
    const { message } = /** @type {Error} */ (error);
    const at = Number(/position (\d+)/.exec(message)?.[1] ?? -1); // each browser has its own messages
    return { message: message.replace(/^JSON.parse: | in JSON at position.*| at position.*/g, ''), at };
  }
}

/** Guesses the format from the name of the key, or else from its value. @param {Bytes} key @param {string} text @returns {Format} */
export function formatOf(key, text) {
  if (/\.json$/i.test(key)) return 'json';
  if (/\.ya?ml$/i.test(key)) return 'yaml';
  const start = text.slice(0, 2000).trimStart();
  if (/^\{\s*("|\}|$)/.test(start) || (start[0] === '[' && !checkJSON(text))) return 'json';
  return /^(#.*\r?\n\s*)*(---|[\w.-]+:( .*)?)\r?\n/.test(start) ? 'yaml' : 'text';
}

/** Returns the first error. Its position is -1 if it is unknown. @param {Format} format @param {string} text */
export async function check(format, text) {
  if (format !== 'yaml') return format === 'json' ? checkJSON(text) : undefined;
  const { parseAllDocuments } = await import('../lib/yaml.js');
  const [first] = [...parseAllDocuments(text, { prettyErrors: false })].flatMap((document) => document.errors);
  return first && { message: first.message, at: first.pos[0] };
}

/** Returns indented JSON for display, or undefined unless the text is valid JSON in a single line. @param {string} text */
export function indentJSON(text) {
  if (text.trim().includes('\n') || checkJSON(text)) return undefined;
  let depth = 0;
  const newLine = () => `\n${'  '.repeat(Math.min(depth, 40))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === '{' || token === '[') return (depth++, token + newLine());
    if (token === '}' || token === ']') return (depth--, newLine() + token);
    if (token === ',') return token + newLine();
    return token === ':' ? ': ' : token.trim();
  });
}
