// Type-checks the JavaScript files that are given as arguments. Unlike tsc, it reports nothing in the files that they
// import, because those may be exempt.
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';

const files = process.argv.slice(2).map((file) => path.resolve(file));
const packages = path.join(import.meta.dirname, 'node_modules');
const compilerOptions = {
  allowJs: true,
  checkJs: true,
  noEmit: true,
  strict: false,
  target: 'esnext',
  module: 'esnext',
  moduleResolution: 'bundler',
  typeRoots: [path.join(packages, '@types')],
  types: ['node'],
  paths: { '*': [path.join(packages, '@types/*'), path.join(packages, '*')] },  // for docs/examples and docs/recipes
};
using folder = fs.mkdtempDisposableSync(path.join(os.tmpdir(), 'check_types-'));
fs.writeFileSync(path.join(folder.path, 'tsconfig.json'), JSON.stringify({ compilerOptions, files }));
const tsc = spawnSync(path.join(packages, '.bin/tsc'), ['--project', folder.path, '--pretty', 'false'], { encoding: 'utf8' });
if (tsc.error || (tsc.status !== 0 && !tsc.stdout)) throw tsc.error ?? new Error(`tsc has failed: ${tsc.stderr}`);

// A finding starts with FILE(LINE,COLUMN), unless it is about the whole run. Its further lines are indented.
const findings = tsc.stdout.split(/^(?=\S)/m).filter((finding) => {
  const file = /^(.+?\.m?js)\(\d+,\d+\): /.exec(finding)?.[1];
  return file ? files.includes(path.resolve(file)) : finding !== '';
});
process.stdout.write(findings.join(''));
process.exitCode = findings.length > 0 ? 1 : 0;
