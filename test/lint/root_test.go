package lint

// root is the directory of the repository. Each test changes to it, and not TestMain: go test would then record the
// wrong paths for its cache, and not run the tests again after a change to the files that they read.
const root = "../.."
