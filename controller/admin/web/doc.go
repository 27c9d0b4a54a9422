// Package web is the web page of a controller, and the data that it draws. Package admin serves
// the [View]; the page, in static/, requests the views of all controllers every other second.
//
//	files.go    serving the page and its data
//	view.go     the status of a controller, as the page gets it
//
// The page is modules of JavaScript, without a build step. page.js polls, cluster.js interprets the response,
// and the other modules each draw one part: status, figures, top, shards, hops, controllers, events and
// lookup. All text goes through dom.js, and all requests through api.js, which has the admin token.
package web
