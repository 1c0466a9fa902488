// Reads the declarations of the library with the compiler.

import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';

type EntryPoint = 'index' | 'testing';

const pathOf = (entry: EntryPoint): string => fileURLToPath(new URL(`../../src/${entry}.ts`, import.meta.url));
const program = ts.createProgram([pathOf('index'), pathOf('testing')], { module: ts.ModuleKind.NodeNext, strict: true });

export const checker = program.getTypeChecker();

/** Returns the declarations that an entry point of the package exports. */
export function exportsOf(entry: EntryPoint): ts.Symbol[] {
  const source = program.getSourceFile(pathOf(entry));
  const module = source && checker.getSymbolAtLocation(source);
  assert.ok(module);
  return checker.getExportsOfModule(module)
    .map((symbol) => (symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol));
}

export function isPublic(member: ts.Symbol): boolean {
  const declaration = member.declarations?.[0];
  return declaration !== undefined && !member.name.startsWith('#')
    && !declaration.getSourceFile().fileName.includes('/node_modules/')
    && !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.NonPublicAccessibilityModifier)
    && !member.getJsDocTags().some(({ name }) => name === 'internal');
}
