package base

// WatchEventsClient is the name under which reports on clients list the memory of queued watch events. Watchers share
// these events, so the memory belongs to no single client.
const WatchEventsClient = "(watch events)"
