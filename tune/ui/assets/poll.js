import { useEffect, useState } from './vendor/preact.js';
import { model } from './model.js';

const nothing = { value: null, problem: null, at: 0 };

// usePoll reads with f at once, again each `every` milliseconds, with each new stream and whenever one of deps
// changes. What was read stays while the server is silent, but not when another start of the program is shown.
export function usePoll(f, every, deps) {
  const { start, links } = model;
  const [got, set] = useState(nothing);
  useEffect(() => {
    const cut = new AbortController();
    let timer = 0;
    const read = async () => {
      try {
        const value = await f(cut.signal);
        if (cut.signal.aborted) return;
        set({ value, problem: null, at: Date.now(), start, links });
      } catch (problem) {
        if (cut.signal.aborted) return;
        const foreign = (old) => old.start !== start || (problem.reason === 'elsewhere' && old.links !== links); // see useSettings
        set((old) => ({ ...(foreign(old) ? nothing : old), problem, start }));
      }
      timer = setTimeout(read, every);
    };
    read();
    return () => { cut.abort(); clearTimeout(timer); };
  }, [...deps, links]);
  return got.start === start ? got : nothing;
}
