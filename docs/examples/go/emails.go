// Emails publishes five email jobs to TarryMQ, cancels one, and works on the others.
//
// Set up the queue once:
//
//	tarrymqctl protect '^emails$' --job-due-by header:eta --job-id-by message-id
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const queue = "emails"

type email struct {
	To string `json:"to"`
}

// A publisher waits for the confirm of each message. Only one goroutine may use it at a time.
type publisher struct {
	channel  *amqp.Channel
	confirms chan amqp.Confirmation
	returns  chan amqp.Return
	closed   chan *amqp.Error
}

func newPublisher(connection *amqp.Connection) (*publisher, error) {
	channel, err := connection.Channel()
	if err != nil {
		return nil, err
	}
	if _, err := channel.QueueDeclare(queue, true /* durable */, false, false, false, nil); err != nil {
		return nil, err
	}
	confirms := channel.NotifyPublish(make(chan amqp.Confirmation, 1))
	returns := channel.NotifyReturn(make(chan amqp.Return, 1))
	closed := channel.NotifyClose(make(chan *amqp.Error, 1))
	return &publisher{channel, confirms, returns, closed}, channel.Confirm(false)
}

var errUnroutable = errors.New("no queue took the message")

// send publishes a message, and waits until the broker has stored it.
func (p *publisher) send(ctx context.Context, exchange string, message amqp.Publishing) error {
	if err := p.channel.PublishWithContext(ctx, exchange, queue, true /* mandatory */, false, message); err != nil {
		return err
	}
	confirm, open := <-p.confirms
	if !open {
		return fmt.Errorf("the channel was closed: %v", <-p.closed)
	}
	if !confirm.Ack {
		return errors.New("the broker refused the message (nack)")
	}
	select {
	case <-p.returns: // The broker returns an unroutable message before it confirms it.
		return errUnroutable
	default:
		return nil
	}
}

func (p *publisher) publish(ctx context.Context, id, to string, delay time.Duration) error {
	body, err := json.Marshal(email{To: to})
	if err != nil {
		return err
	}
	message := amqp.Publishing{MessageId: id, ContentType: "application/json", DeliveryMode: amqp.Persistent, Body: body}
	outcome := "published"
	if delay > 0 {
		// The header eta is the time at which the job is due, in milliseconds since 1970.
		message.Headers = amqp.Table{"eta": time.Now().Add(delay).UnixMilli()}
		outcome = "planned"
	}
	if err := p.send(ctx, "", message); err != nil {
		return fmt.Errorf("publishing %s: %w", id, err)
	}
	fmt.Printf("%s: %s\n", id, outcome)
	return nil
}

func (p *publisher) cancel(ctx context.Context, id string) error {
	switch err := p.send(ctx, "amq.retry", amqp.Publishing{Headers: amqp.Table{"x-retry-cancel": id}}); {
	case err == nil:
		fmt.Printf("%s: cancelled\n", id)
	case errors.Is(err, errUnroutable): // The queue has no such job, or a worker already has it.
		fmt.Printf("%s: too late to cancel\n", id)
	default:
		return fmt.Errorf("cancelling %s: %w", id, err)
	}
	return nil
}

// A badInput is the error of a job that can never succeed, so a retry would not help.
type badInput struct{ error }

// sendEmail is the place for your own work. A job can be delivered twice, so the work should be safe to repeat.
func sendEmail(body []byte, attempt int64) error {
	var job email
	if err := json.Unmarshal(body, &job); err != nil {
		return badInput{fmt.Errorf("cannot read the job: %w", err)}
	}
	if !strings.Contains(job.To, "@") {
		return badInput{fmt.Errorf("not an email address: %q", job.To)}
	}
	if job.To == "bob@example.com" && attempt == 1 { // This simulates a temporary failure.
		return errors.New("the mail server is busy")
	}
	return nil
}

// fail rejects a delivery with an error text. The receipt tells the broker which delivery has failed.
func fail(ctx context.Context, channel *amqp.Channel, delivery amqp.Delivery, cause error, permanent bool) error {
	receipt, ok := delivery.Headers["x-tarry-receipt"].(string)
	if !ok { // The queue is not protected.
		return delivery.Reject(!permanent)
	}
	// Headers must fit into one frame, so the text is cut.
	text := strings.ToValidUTF8(fmt.Sprintf("%.1000s", cause), "?")
	headers := amqp.Table{"x-retry-error": text, "x-retry-permanent": permanent}
	return channel.PublishWithContext(ctx, "amq.retry", receipt, false, false, amqp.Publishing{Headers: headers})
}

// handle works on one delivery. The job has ended unless it will be retried.
func handle(ctx context.Context, channel *amqp.Channel, delivery amqp.Delivery) (ended bool, err error) {
	id := delivery.MessageId
	earlier, _ := delivery.Headers["x-delivery-count"].(int64)
	attempt := earlier + 1
	if lastError, ok := delivery.Headers["x-last-error"]; ok {
		fmt.Printf("%s: attempt %d, last error: %s\n", id, attempt, lastError)
	}
	switch err := sendEmail(delivery.Body, attempt); {
	case err == nil: // Acknowledge only after the work is done.
		fmt.Printf("%s: sent\n", id)
		return true, delivery.Ack(false)
	case errors.As(err, &badInput{}): // The job goes to the dead-letter queue at once.
		fmt.Printf("%s: gave up: %v\n", id, err)
		return true, fail(ctx, channel, delivery, err, true)
	default: // The broker delivers the job again after a delay.
		fmt.Printf("%s: failed: %v\n", id, err)
		return false, fail(ctx, channel, delivery, err, false)
	}
}

// work returns when this many jobs have ended. A real worker would not count, and would keep running.
func work(ctx context.Context, connection *amqp.Connection, jobs int) error {
	channel, err := connection.Channel()
	if err != nil {
		return err
	}
	defer channel.Close()
	if err := channel.Qos(10, 0, false); err != nil {
		return err
	}
	deliveries, err := channel.Consume(queue, "", false /* autoAck */, false, false, false, nil)
	if err != nil {
		return err
	}
	for jobs > 0 {
		delivery, ok := <-deliveries
		if !ok {
			return errors.New("the consumer was cancelled, or its channel was closed")
		}
		ended, err := handle(ctx, channel, delivery)
		if err != nil {
			return err
		}
		if ended {
			jobs--
		}
	}
	return nil
}

func run(ctx context.Context, url string) error {
	connection, err := amqp.Dial(url)
	if err != nil {
		return err
	}
	defer connection.Close()
	p, err := newPublisher(connection)
	if err != nil {
		return err
	}
	for _, job := range []struct {
		id, to string
		delay  time.Duration
	}{
		{"welcome-ada", "ada@example.com", 0},
		{"welcome-bob", "bob@example.com", 0},
		{"welcome-eve", "eve", 0},
		{"reminder-ada", "ada@example.com", 3 * time.Second},
		{"reminder-bob", "bob@example.com", 2 * time.Second},
	} {
		if err := p.publish(ctx, job.id, job.to, job.delay); err != nil {
			return err
		}
	}
	if err := p.cancel(ctx, "reminder-bob"); err != nil {
		return err
	}
	return work(ctx, connection, 4) // Of the five jobs, one was cancelled.
}

func main() {
	url := os.Getenv("AMQP_URL")
	if url == "" {
		url = "amqp://guest:guest@localhost:5672"
	}
	if err := run(context.Background(), url); err != nil {
		log.Fatal(err)
	}
}
