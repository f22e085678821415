// Migrates, starts the application on a free port, and walks through its API.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';

execFileSync(process.execPath, ['src/migrate.js'], { stdio: 'inherit' });
const app = spawn(process.execPath, ['src/app.js'], { stdio: ['ignore', 'pipe', 'inherit'], env: { ...process.env, PORT: '0' } });
try {
  const [line] = await once(app.stdout, 'data');
  execFileSync(process.execPath, ['test.js'], { stdio: 'inherit', env: { ...process.env, PORT: /\d+/.exec(line)[0] } });
} finally {
  app.kill();
}
