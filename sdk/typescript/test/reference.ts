// Prints the page docs/reference/typescript-api.md from the declarations and comments of the
// library.

import assert from 'node:assert/strict';
import ts from 'typescript';
import { checker, exportsOf, isPublic } from './exports.js';

const introduction = `# TypeScript library
<!-- '.ci/sdk generate' writes this page from the source in sdk/typescript. -->

This page lists the classes, methods, options and errors of the package \`concord-kv\`. The [guide](../guides/typescript.md) has \
examples, and [Libraries](libraries.md) describes the settings and the behaviour during failures. The types \`components\` and \`paths\` \
describe the [HTTP API](http.md).`;

const format = ts.TypeFormatFlags.NoTruncation | ts.TypeFormatFlags.UseAliasDefinedOutsideCurrentScope;

const oneLine = (text: string): string => text.replace(/\s+/g, ' ').trim();

const comment = (of: ts.Symbol | ts.Signature): string => oneLine(ts.displayPartsToString(of.getDocumentationComment(checker)));

const item = (declaration: string, text: string): string => `- **\`${declaration}\`** ${text}`.trim();

/**
 * Returns a signature, with the name `options` for a destructured parameter. The result type is
 * that of the source, because the compiler expands some aliases.
 */
function call(name: string, signature: ts.Signature): string {
  const text = checker.signatureToString(signature, undefined, format).replace(/\{ [\w,. ]+ \}(?=\??:)/g, 'options');
  const result = signature.getDeclaration().type?.getText();
  return name + text.slice(0, text.lastIndexOf('): ') + 1) + (result ? `: ${oneLine(result)}` : '');
}

/** Returns one item for a property, and one for each overload of a method or function. */
function items(symbol: ts.Symbol): string[] {
  const name = checker.symbolToString(symbol);
  const type = checker.getTypeOfSymbol(symbol);
  const isOptional = Boolean(symbol.flags & ts.SymbolFlags.Optional);
  if (symbol.flags & (ts.SymbolFlags.Method | ts.SymbolFlags.Function)) {
    return checker.getNonNullableType(type).getCallSignatures().map((signature) => item(call(name, signature), comment(signature)));
  }
  const declaration = symbol.valueDeclaration;
  const written = declaration && ts.isPropertySignature(declaration) ? declaration.type?.getText() : undefined;
  const text = oneLine(written ?? checker.typeToString(type, undefined, format));
  return [item(isOptional ? `${name}?: ${text.replaceAll(' | undefined', '')}` : `${name}: ${text}`, comment(symbol))];
}

function members(symbol: ts.Symbol): string {
  return checker.getDeclaredTypeOfSymbol(symbol).getProperties().filter(isPublic).flatMap(items).join('\n');
}

function section(symbol: ts.Symbol, title = symbol.name): string[] {
  const heading = `## ${title}`;
  if (symbol.flags & ts.SymbolFlags.Function) return [heading, items(symbol).join('\n')];
  const alias = symbol.declarations?.find(ts.isTypeAliasDeclaration);
  const isObject = symbol.name.endsWith('Options') || symbol.name.endsWith('Instance'); // made of types that are not exported
  if (alias && !isObject) return [heading, comment(symbol), ['```ts', alias.getText().replace(/^export /, ''), '```'].join('\n')];
  const constructors = symbol.name === 'Client' ? checker.getTypeOfSymbol(symbol).getConstructSignatures() : [];
  return [heading, ...constructors.map((signature) => `\`${call('new Client', signature)}\``), comment(symbol), members(symbol)];
}

function errorSection(errors: ts.Symbol[]): string[] {
  const base = errors.find(({ name }) => name === 'ConcordError');
  assert.ok(base);
  const rows = errors.filter((error) => error !== base).map((error) => `| \`${error.name}\` | ${comment(error)} |`);
  return ['## Errors', `\`ConcordError\`: ${comment(base)}`, members(base), ['| subclass | meaning |', '|---|---|', ...rows].join('\n')];
}

const isError = ({ name }: ts.Symbol): boolean => name.endsWith('Error');
const isGenerated = ({ name }: ts.Symbol): boolean => name === 'components' || name === 'paths';
const sortKey = ({ name }: ts.Symbol): string => (name.startsWith('Client') ? ` ${name}` : name);

const library = exportsOf('index').filter((symbol) => !isGenerated(symbol)).sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1));
const blocks = [
  introduction,
  ...library.filter((symbol) => !isError(symbol)).flatMap((symbol) => section(symbol)),
  ...exportsOf('testing').flatMap((symbol) => section(symbol, `${symbol.name} of concord-kv/testing`)),
  ...errorSection(library.filter(isError)),
];
console.log(blocks.filter(Boolean).join('\n\n'));
