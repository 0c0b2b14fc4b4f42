import { useEffect, useState } from './vendor/preact.js';
import { model } from './model.js';

// usePoll reads with f at once, again each `every` milliseconds and
// whenever one of deps changes. What was read stays while the server is silent.
export function usePoll(f, every, deps) {
  const [got, set] = useState({ value: null, problem: null, at: 0 });
  useEffect(() => {
    const cut = new AbortController();
    let timer = 0;
    const read = async () => {
      try {
        const value = await f(cut.signal);
        if (cut.signal.aborted) return;
        set({ value, problem: null, at: Date.now() });
      } catch (problem) {
        if (cut.signal.aborted) return;
        set((old) => ({ ...old, problem }));
      }
      timer = setTimeout(read, every);
    };
    read();
    return () => { cut.abort(); clearTimeout(timer); };
  }, deps);
  return got;
}

// useIds is usePoll for a list whose ids a write may name. Each start of the program counts them anew, so f gets the
// start that is shown, and what was read from another one is no value.
export function useIds(f, every, deps) {
  const { start, links } = model;
  const { value, problem } = usePoll(async (signal) => ({ ...await f(signal, start), start }), every, [...deps, links]);
  return { value: value?.start === start ? value : null, problem };
}
