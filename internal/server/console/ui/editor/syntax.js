// Recognizes, checks and indents JSON and YAML. No function converts numbers, so large ones keep
// their digits.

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

/** @param {string} text */
export const isJSON = (text) => !checkJSON(text);

/**
 * Finds a field that occurs twice in one object. JSON.parse silently keeps the last one.
 * @param {string} text Valid JSON. @returns {SyntaxProblem | undefined}
 */
export function repeatedField(text) {
  /** @type {Set<string>[]} */
  const objects = [];
  for (const { 0: token, 1: quoted, 2: colon, index: at } of text.replace(/\\["\\]/g, '__').matchAll(/("[^"]*")\s*(:?)|[{}]/g)) {
    if (token === '{') objects.push(new Set());
    if (token === '}') objects.pop();
    if (!colon) continue;
    const name = JSON.parse(text.slice(at, at + quoted.length));
    if (objects.at(-1)?.has(name)) return { message: `the field "${name}" occurs twice`, at };
    objects.at(-1)?.add(name);
  }
  return undefined;
}

/**
 * Guesses the format from the name of the key, or else from its value.
 * @param {Bytes} key
 * @param {string} text
 * @returns {Format}
 */
export function formatOf(key, text) {
  if (/\.json$/i.test(key)) return 'json';
  if (/\.ya?ml$/i.test(key)) return 'yaml';
  const start = text.slice(0, 2000).trimStart();
  if (/^\{\s*("|\}|$)/.test(start) || (start[0] === '[' && !checkJSON(text))) return 'json';
  return /^(#.*\r?\n\s*)*(---|[\w.-]+:( .*)?)\r?\n/.test(start) ? 'yaml' : 'text';
}

/**
 * Returns the first error. Its position is -1 if it is unknown.
 * @param {Format} format
 * @param {string} text
 */
export async function check(format, text) {
  if (format === 'yaml') return checkYAML(text);
  const problem = format === 'json' ? checkJSON(text) ?? repeatedField(text) : undefined;
  const token = problem?.message.match(/^Unexpected token '.'/su)?.[0];
  if (!token) return problem;
  let [at, end] = [0, text.length]; // Chromium omits the position
  while (end - at > 1) {
    const middle = (at + end) >> 1;
    if (checkJSON(text.slice(0, middle))?.message.startsWith(token)) end = middle;
    else at = middle;
  }
  return { message: token, at };
}

/** @param {string} text */
async function checkYAML(text) {
  const { parseAllDocuments, visit } = await import('../lib/yaml.js');
  for (const document of parseAllDocuments(text, { prettyErrors: false })) {
    const [first] = document.errors;
    if (first) return { message: first.code === 'RESOURCE_EXHAUSTION' ? 'Nested too deeply to check' : first.message, at: first.pos[0] };
    const anchors = new Set();
    let problem;
    visit(document, {
      Value: (_, node) => void anchors.add(node.anchor),
      Alias(_, { source, range }) {
        if (!anchors.has(source)) problem ??= { message: `*${source} has no anchor; put text in quotes`, at: range?.[0] ?? -1 };
      },
    });
    if (problem) return problem;
  }
  return undefined;
}

/**
 * Returns indented JSON, or undefined unless the text is valid JSON in a single line.
 * @param {string} text
 */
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
