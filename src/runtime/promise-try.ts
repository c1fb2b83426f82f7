/**
 * Like `Promise.try`, which Node.js 22 lacks: an error that `start` throws becomes a rejection. An async function would
 * do that too, but it would stay suspended, and in memory, for as long as its lock is awaited or held.
 */
export function promiseTry<T>(start: () => Promise<T>): Promise<T> {
  try {
    return start();
  } catch (error) {
    return Promise.reject(error);
  }
}
