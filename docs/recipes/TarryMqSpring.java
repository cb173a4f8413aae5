// TarryMqSpring.java records the errors of Spring AMQP's listeners, and keeps Spring from discarding redriven jobs.
package tarrymq;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeoutException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageProperties;
import org.springframework.amqp.listener.ContainerUtils;
import org.springframework.amqp.listener.ListenerExecutionFailedException;
import org.springframework.amqp.rabbit.config.AbstractRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.listener.AbstractMessageListenerContainer;
import org.springframework.aop.AfterReturningAdvice;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ErrorHandler;

public final class TarryMqSpring implements BeanPostProcessor {
    private static final Log LOG = LogFactory.getLog(TarryMqSpring.class);

    /** A factory has room for only one customizer, so a proxy takes each container after the application's own. */
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof AbstractRabbitListenerContainerFactory) {
            var proxy = new ProxyFactory(bean);
            proxy.setProxyTargetClass(true);
            proxy.addAdvice((AfterReturningAdvice) (result, method, arguments, factory) -> watch(result));
            return proxy.getProxy(bean.getClass().getClassLoader());
        }
        watch(bean);
        return bean;
    }

    private static void watch(Object object) {
        if (object instanceof AbstractMessageListenerContainer container
                && !(container.getErrorHandler() instanceof Reporter)) {
            container.setErrorHandler(new Reporter(container, container.getErrorHandler()));
        }
    }

    /** Lets the container's own error handler decide, and then reports its verdict together with the error. */
    private record Reporter(AbstractMessageListenerContainer container, ErrorHandler own) implements ErrorHandler {
        @Override
        public void handleError(Throwable error) {
            var jobs = failedJobs(error);
            // Spring discards a message that it cannot convert if it has this header, as every redriven one does.
            jobs.forEach(job -> job.getHeaders().remove("x-death"));
            Throwable verdict = error;
            try {
                own.handleError(error);
            } catch (RuntimeException thrown) {
                verdict = thrown;
                throw thrown;
            } finally {
                if (!jobs.isEmpty() && willReject(verdict)) {
                    report(jobs, error, !ContainerUtils.shouldRequeue(true, verdict, LOG));
                }
            }
        }

        private static List<MessageProperties> failedJobs(Throwable error) {
            return switch (error) {
                case null -> List.of();
                case ListenerExecutionFailedException failure -> failure.getFailedMessages().stream()
                    .map(Message::getMessageProperties).filter(job -> job.getHeader(TarryMq.RECEIPT) != null).toList();
                default -> failedJobs(error.getCause());
            };
        }

        /** Under a transaction manager it is too early to tell, because its rules may still commit the job. */
        private boolean willReject(Throwable verdict) {
            return !ContainerUtils.isImmediateAcknowledge(verdict)
                && (!container.getAcknowledgeMode().isManual() || ContainerUtils.isRejectManual(verdict))
                && !TransactionSynchronizationManager.isActualTransactionActive();
        }

        /** A new channel has no transaction and no confirms. The broker ignores Spring's own rejection afterwards. */
        private void report(List<MessageProperties> jobs, Throwable error, boolean permanent) {
            var cause = error instanceof ListenerExecutionFailedException ? error.getCause() : error;
            try (var connection = container.getConnectionFactory().createConnection();
                 var channel = connection.getDelegate().createChannel()) {
                for (var job : jobs) {
                    TarryMq.report(channel, job.getHeaders().get(TarryMq.RECEIPT).toString(),
                        Objects.requireNonNullElse(cause, error), Map.of("x-retry-permanent", permanent));
                }
            } catch (IOException | TimeoutException | RuntimeException failure) {
                LOG.warn("Could not record the error of a job: " + failure);
            }
        }
    }
}
