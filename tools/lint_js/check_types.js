// Type-checks the JavaScript files that are given as arguments. Unlike tsc, it reports nothing in the files that they
// import, because those may be exempt.
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';

const files = process.argv.slice(2);
const packages = path.join(path.dirname(fileURLToPath(import.meta.url)), 'node_modules');
const program = ts.createProgram(files, {
  allowJs: true,
  checkJs: true,
  noEmit: true,
  allowSyntheticDefaultImports: true,
  target: ts.ScriptTarget.ES2022,
  module: ts.ModuleKind.ES2022,
  moduleResolution: ts.ModuleResolutionKind.Bundler,
  typeRoots: [path.join(packages, '@types')],
  paths: { amqplib: [path.join(packages, 'amqplib')] },  // for docs/examples
});
const findings = files.flatMap((file) => ts.getPreEmitDiagnostics(program, program.getSourceFile(file)));
process.stdout.write(ts.formatDiagnostics(findings, ts.createCompilerHost({})));
process.exitCode = findings.length > 0 ? 1 : 0;
