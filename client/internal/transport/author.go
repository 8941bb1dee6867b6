package transport

import (
	"context"

	"dht/events"
)

type authorKey struct{}

// WithAuthor returns a context whose writes name author as their origin in the nodes' history. A node trusts the login
// in it only if the write comes from another node.
func WithAuthor(ctx context.Context, author events.Author) context.Context {
	return context.WithValue(ctx, authorKey{}, author)
}

// AuthorOf returns the author of [WithAuthor], or "".
func AuthorOf(ctx context.Context) events.Author {
	author, _ := ctx.Value(authorKey{}).(events.Author)
	return author
}
