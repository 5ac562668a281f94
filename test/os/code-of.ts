/** Returns the code of the error with which a promise rejects, or "resolved". */
export const codeOf = (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => "resolved",
    (error: unknown) => (error instanceof Error && "code" in error ? String(error.code) : String(error)),
  );
