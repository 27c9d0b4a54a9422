package telemetry

// LevelAttr is the attribute of a trace that names the consistency level of its first key.
const LevelAttr = "attune.level"
