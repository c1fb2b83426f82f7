/** The version of the package. A test compares it with package.json. */
export const VERSION: string = "0.6.0";
