/** The version of the package. A test compares it with package.json. */
export const VERSION: string = "1.0.0-rc.6";
